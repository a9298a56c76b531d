# Answer the questions of several trials on their pooled rows. Usage: Rscript references.R FOLDER
#
# FOLDER holds requests.json and one CSV file per trial. For each question, references.json gets `numbers`, which are named as in
# comparison.py, and `facts`, against which the reasons for a refusal or a hidden value are checked.

suppressPackageStartupMessages({
  library(jsonlite); library(survival); library(sandwich); library(lme4); library(metafor)
})
MIN_CELL <- 5
Z <- qnorm(0.975)

completed_years <- function(start, end) {
  start <- as.POSIXlt(start); end <- as.POSIXlt(end)
  end$year - start$year - (end$mon < start$mon | (end$mon == start$mon & end$mday < start$mday))
}

is_few <- function(count) count > 0 & count < MIN_CELL

# Return numbers under the names "row|column".
cells <- function(.row, ...) {
  values <- list(...)
  setNames(values, paste(.row, names(values), sep = "|"))
}

read_trial <- function(folder, trial) {
  rows <- read.csv(file.path(folder, trial$file), na.strings = "", encoding = "UTF-8")
  for (name in names(rows)) if (is.character(rows[[name]])) rows[[name]] <- tolower(rows[[name]])
  for (name in names(trial$definitions)) rows[[name]] <- eval(parse(text = trial$definitions[[name]]), rows)
  rows$status <- as.numeric(tolower(rows$status) == tolower(trial$event))
  rows$treated <- rows$arm == tolower(trial$treated)
  rows$ps <- fitted(glm(treated ~ bmi + sex, binomial, rows, na.action = na.exclude, control = list(epsilon = 1e-12)))
  rows$att <- ifelse(rows$treated, 1, rows$ps / (1 - rows$ps))
  rows$ate <- 1 / ifelse(rows$treated, rows$ps, 1 - rows$ps)
  rows$id <- seq_len(nrow(rows))
  rows$`site:patient` <- ifelse(is.na(rows$patient), NA, paste(rows$site, rows$patient))
  rows$`sex:patient` <- ifelse(is.na(rows$patient) | is.na(rows$sex), NA, paste(rows$site, rows$sex, rows$patient))
  rows$patient <- rows$`site:patient`
  rows
}

pool_rare <- function(values) ifelse(values %in% names(which(table(values) < MIN_CELL)), "(other)", values)

count_groups <- function(rows, q, groups) {
  numbers <- do.call(c, unname(Map(function(name, part) cells(name, n = nrow(part)), names(groups), groups)))
  if (length(q$by) < 2) return(numbers)
  test <- suppressWarnings(chisq.test(table(rows[unlist(q$by)]), correct = FALSE))
  c(numbers, cells("", chi2 = test$statistic, df = test$parameter, p = test$p.value))
}

summarize <- function(rows, q, groups) {
  numbers <- list()
  for (name in names(groups)) {
    part <- groups[[name]]
    numbers <- c(numbers, cells(paste("rows", "", name, sep = ","), n = nrow(part)))
    for (variable in unlist(q$values)) {
      x <- na.omit(part[[variable]])
      if (is.character(x)) {
        for (level in unique(x)) {
          numbers <- c(numbers, cells(paste(variable, level, name, sep = ","), n = sum(x == level), percent = 100 * mean(x == level)))
        }
        next
      }
      row <- paste(c(variable, if (q$method == "describe") "", name), collapse = ",")
      margin <- if (length(x) > 1) qt(0.975, length(x) - 1) * sd(x) / sqrt(length(x)) else NA
      quartiles <- quantile(x, c(0.25, 0.5, 0.75), names = FALSE)
      numbers <- c(numbers, cells(row, n = length(x), mean = mean(x), sd = sd(x), ci_low = mean(x) - margin, ci_high = mean(x) + margin))
      numbers <- c(numbers, cells(row, q1 = quartiles[1], median = quartiles[2], q3 = quartiles[3]))
      numbers <- c(numbers, cells(row, `25%` = quartiles[1], `50%` = quartiles[2], `75%` = quartiles[3]))
    }
  }
  if (q$method == "describe" && !is.null(q$shown)) return(c(numbers, summarize_overall(rows, q, groups[unlist(q$shown)])))
  if (q$method != "ttest") return(numbers)
  test <- t.test(groups[[q$shown[[1]]]][[q$values[[1]]]], groups[[q$shown[[2]]]][[q$values[[1]]]])
  c(numbers, cells("", difference = -diff(test$estimate), ci_low = test$conf.int[1], ci_high = test$conf.int[2], t = test$statistic,
                   df = test$parameter, p = test$p.value))
}

# Return the overall column of a Table 1 and its counts of missing values.
summarize_overall <- function(rows, q, groups) {
  groups$overall <- do.call(rbind, groups)
  q$shown <- NULL
  numbers <- summarize(rows, q, groups["overall"])
  names(numbers) <- sub(",overall|", "|", names(numbers), fixed = TRUE)
  for (variable in unlist(q$values)) for (name in names(groups)) {
    numbers <- c(numbers, cells(paste(variable, name, sep = ","), n = sum(is.na(groups[[name]][[variable]]))))
  }
  numbers
}

count_bins <- function(rows, q, groups) {
  do.call(c, lapply(q$bins, function(bin) {
    x <- groups[[bin$group]][[q$values[[1]]]]
    cells(bin$row, n = sum(x >= max(bin$low, -Inf) & x < min(bin$high, Inf)), low = bin$low, high = bin$high)
  }))
}

correlate <- function(rows, q, groups) {
  test <- cor.test(rows[[q$values[[1]]]], rows[[q$values[[2]]]])
  row <- paste(q$values, collapse = ",")
  c(cells(row, r = test$estimate, ci_low = test$conf.int[1], ci_high = test$conf.int[2], p = test$p.value), cells("", n = nrow(rows)))
}

check_balance <- function(rows, q, groups) {
  groups <- groups[unlist(q$shown)]
  name <- function(prefix, values) setNames(as.list(values), sprintf("%s[%s]", prefix, names(groups)))
  numbers <- do.call(cells, c("", name("n", sapply(groups, nrow)), name("effective_n", sapply(groups, function(g) sum(g$w)^2 / sum(g$w^2)))))
  for (variable in unlist(q$values)) for (level in if (is.character(rows[[variable]])) q$levels[[variable]] else "") {
    x <- lapply(groups, function(g) if (level == "") g[[variable]] else as.numeric(g[[variable]] == level))
    means <- sapply(x, mean)
    weighted <- mapply(function(values, g) weighted.mean(values, g$w), x, groups)
    spread <- sqrt(mean(if (level == "") sapply(x, var) else means * (1 - means)))
    differences <- list(smd = diff(means) / spread, weighted_smd = diff(weighted) / spread)
    numbers <- c(numbers, do.call(cells, c(paste(variable, level, sep = ","), name("mean", means), name("weighted_mean", weighted), differences)))
  }
  numbers
}

list_coefficients <- function(beta, se, suffix = "") {
  names(beta) <- sub("(Intercept)", "intercept", names(beta), fixed = TRUE)
  do.call(c, unname(Map(function(name, b, s) {
    cells(paste0(name, suffix), coef = b, se = s, ci_low = b - Z * s, ci_high = b + Z * s, z = b / s, p = 2 * pnorm(-abs(b / s)),
          ratio = exp(b), ratio_low = exp(b - Z * s), ratio_high = exp(b + Z * s))
  }, names(beta), beta, se)))
}

list_t_coefficients <- function(beta, se, df) {
  names(beta) <- sub("(Intercept)", "intercept", names(beta), fixed = TRUE)
  do.call(c, unname(Map(function(name, b, s) {
    margin <- qt(0.975, df) * s
    cells(name, coef = b, se = s, ci_low = b - margin, ci_high = b + margin, t = b / s, p = 2 * pt(-abs(b / s), df))
  }, names(beta), beta, se)))
}

set_references <- function(rows, q) {
  for (name in names(q$references)) rows[[name]] <- relevel(factor(rows[[name]]), q$references[[name]])
  rows
}

# Return the rows and the events in each category of a model's main effects, and in all rows.
count_events <- function(rows, q, events) {
  numbers <- cells("all rows,", n = nrow(rows), events = sum(events))
  for (name in unique(unlist(q$terms))) for (level in unique(rows[[name]])) {
    is_member <- rows[[name]] == level
    numbers <- c(numbers, cells(paste(name, level, sep = ","), n = sum(is_member), events = sum(events[is_member])))
  }
  numbers
}

fit_glm <- function(rows, q, groups) {
  rows <- set_references(rows, q)
  if (length(q$by)) return(fit_by_site(q, split(rows, rows$site)[unlist(q$shown)]))
  if (!is.null(q$random_intercept)) {
    control <- lmerControl(optimizer = "bobyqa", optCtrl = list(rhoend = 1e-10))
    fit <- suppressMessages(lmer(as.formula(paste(q$formula, "+ (1 | patient)")), rows, control = control))
    statistics <- cells("", n = nobs(fit), groups = ngrps(fit), group_sd = sqrt(VarCorr(fit)$patient[1]), residual_sd = sigma(fit))
    return(c(list_coefficients(fixef(fit), sqrt(diag(as.matrix(vcov(fit))))), statistics))
  }
  fit <- suppressWarnings(glm(as.formula(q$formula), q$family, rows, weights = w, control = list(epsilon = 1e-13, maxit = 50)))
  covariance <- vcov(fit)
  if (q$is_robust) covariance <- sandwich(fit)
  if (!is.null(q$cluster)) covariance <- vcovCL(fit, rows[[q$cluster]], type = "HC1")
  statistics <- cells("", n = nrow(rows), df_resid = fit$df.residual, deviance = deviance(fit), events = sum(fit$y))
  if (q$family == "gaussian" && !q$is_robust) return(c(list_t_coefficients(coef(fit), sqrt(diag(covariance)), fit$df.residual), statistics))
  c(list_coefficients(coef(fit), sqrt(diag(covariance))), statistics, if (q$family != "gaussian") count_events(rows, q, fit$y))
}

fit_by_site <- function(q, sites) {
  fits <- lapply(sites, function(part) lm(as.formula(q$formula), part))
  numbers <- cells("", n = sum(sapply(fits, nobs)))
  for (term in names(coef(fits[[1]]))) {
    beta <- sapply(fits, function(fit) coef(fit)[[term]])
    se <- sapply(fits, function(fit) sqrt(vcov(fit)[term, term]))
    n <- sapply(fits, nobs)
    fixed <- rma(beta, sei = se, method = "FE")
    random <- rma(beta, sei = se, control = list(threshold = 1e-12, maxiter = 10000, stepadj = 0.5))
    labels <- c(names(fits), "pooled (fixed effect)", "pooled (random effects)")
    row <- sub("(Intercept)", "intercept", term, fixed = TRUE)
    estimates <- setNames(c(beta, fixed$beta, random$beta), paste(row, labels, sep = ","))
    numbers <- c(numbers, list_coefficients(estimates, c(se, fixed$se, random$se)))
    numbers <- c(numbers, setNames(as.list(c(n, sum(n), sum(n))), paste0(names(estimates), "|n")))
    numbers <- c(numbers, cells(row, tau2 = random$tau2, i2 = random$I2, q = random$QE, df = length(n) - 1, p = random$QEp))
  }
  numbers
}

fit_cox <- function(rows, q, groups) {
  rows <- set_references(rows, q)
  rows$unit <- if (is.null(q$cluster)) rows$id else rows[[q$cluster]]
  fit <- coxph(as.formula(paste("Surv(entry, time, status) ~ strata(site) +", q$formula)), rows, weights = w, cluster = unit,
               control = coxph.control(eps = 1e-11, toler.chol = 1e-13, iter.max = 50))
  covariance <- if (q$is_robust) fit$var else fit$naive.var
  statistics <- cells("", n = nrow(rows), events = sum(rows$status))
  c(list_coefficients(coef(fit), sqrt(diag(covariance))), statistics, count_events(rows, q, rows$status))
}

# Fit the Aalen-Johansen estimate. survfit takes its variance from the infinitesimal jackknife, which equals the delta method unless
# entry is delayed. In that case, they are equal if each stretch between two times counts as a subject of its own.
fit_incidence <- function(part, q) {
  part$time <- round(part$time, 8)
  part$state <- factor(part$status + 2 * (part$outcome %in% unlist(q$competing)), 0:2, c("censored", "event", "competing"))
  if (is.null(q$entry)) return(survfit(Surv(time, state) ~ 1, part, conf.type = "log-log"))
  pieces <- survSplit(Surv(entry, time, state) ~ 1, part, cut = unique(part$time))
  survfit(Surv(entry, time, state) ~ 1, pieces, id = seq_len(nrow(pieces)), conf.type = "log-log")
}

# Return the cumulative incidence at a time, its bounds and its standard error.
read_incidence <- function(fit, time) {
  index <- findInterval(time + 1e-9, fit$time)
  if (index == 0) return(rep(0, 4))
  is_followed <- max(fit$time) >= time - 1e-9
  if (!is_followed && fit$pstate[index, 1] > 1e-12) return(rep(NA, 4))
  state <- match("event", fit$states)
  estimate <- c(fit$pstate[index, state], fit$lower[index, state], fit$upper[index, state], fit$std.err[index, state])
  if (estimate[1] > 1 - 1e-12) estimate[2:3] <- 1
  estimate
}

estimate_survival <- function(rows, q, groups) {
  numbers <- list()
  for (name in unlist(q$shown)) {
    part <- groups[[match(name, names(groups))]]
    fit <- survfit(Surv(entry, time, status) ~ 1, part, conf.type = "log-log")
    if (!is.null(q$competing)) incidence <- fit_incidence(part, q)
    previous <- 0
    for (time in unlist(q$times[[match(name, unlist(q$shown))]])) {
      at <- summary(fit, times = time + 1e-9, extend = TRUE)
      is_estimable <- max(part$time) >= time - 1e-9 || at$surv == 0
      estimate <- if (is_estimable) c(at$surv, at$lower, at$upper, at$std.err) else rep(NA, 4)
      if (at$surv == 1 && is_estimable) estimate[2:3] <- 1
      if (!is.null(q$competing)) estimate <- read_incidence(incidence, time)
      events <- sum(part$status[part$time <= time + 1e-9 & (q$has_stated_times | part$time > previous + 1e-9)])
      at_risk <- sum(part$entry < time - 1e-9 & part$time >= time - 1e-9)
      if (!q$is_exact && !q$has_stated_times) at_risk <- sum(part$entry <= previous + 1e-9 & part$time > previous + 1e-9)
      row <- paste(c(name[name != ""], format(time, digits = 10)), collapse = ",")
      numbers <- c(numbers, cells(row, at_risk = at_risk, events = events, survival = estimate[1], ci_low = estimate[2], ci_high = estimate[3],
                                  se = estimate[4]))
      previous <- time
    }
    if (!is.null(q$competing)) {
      names(numbers) <- sub("|survival", "|incidence", names(numbers), fixed = TRUE)
      numbers[[paste0(name, "|end")]] <- max(part$time)
      next
    }
    medians <- summary(fit)$table
    suffix <- if (name == "") "" else sprintf("[%s]", name)
    numbers[[paste0("|median", suffix)]] <- medians[["median"]]
    if (!is.na(medians[["median"]])) {
      numbers[[paste0("|median_low", suffix)]] <- medians[["0.95LCL"]]
      numbers[[paste0("|median_high", suffix)]] <- medians[["0.95UCL"]]
    }
  }
  if (length(q$shown) < 2) return(numbers)
  # The score test of an exact partial likelihood is the log-rank test, but it is too slow with delayed entry and ties.
  rows <- rows[rows$group %in% unlist(q$shown), ]
  times <- unique(round(rows$time[rows$status == 1], 6))
  observed <- 0; variance <- 0
  for (time in times) {
    risk <- table(factor(rows$group)[rows$entry < time - 1e-9 & rows$time >= time - 1e-9])
    died <- table(factor(rows$group)[rows$status == 1 & abs(rows$time - time) < 1e-9])
    share <- as.numeric(risk / sum(risk))
    observed <- observed + as.numeric(died) - sum(died) * share
    variance <- variance + sum(died) * (sum(risk) - sum(died)) / max(sum(risk) - 1, 1) * (diag(share) - outer(share, share))
  }
  chi2 <- drop(observed[-1] %*% solve(variance[-1, -1], observed[-1]))
  if (is.null(q$entry)) chi2 <- survdiff(Surv(time, status) ~ group, rows)$chisq
  c(numbers, cells("", chi2 = chi2, df = length(q$shown) - 1, p = pchisq(chi2, length(q$shown) - 1, lower.tail = FALSE)))
}

METHODS <- list(count = count_groups, crosstab = count_groups, mean = summarize, quantiles = summarize, describe = summarize,
                ttest = summarize, histogram = count_bins, corr = correlate, balance = check_balance, glm = fit_glm, cox = fit_cox,
                km = estimate_survival)

# Return the row numbers in each cell that a question shows: its groups, and the categories of a model's terms.
list_cells <- function(rows, q) {
  groupings <- c(list(rows$group), lapply(q$terms, function(term) do.call(paste, rows[unlist(term)])))
  unlist(lapply(groupings, function(labels) split(rows$id, labels)), recursive = FALSE)
}

differ_by_few <- function(a, b) is_few(length(union(a, b)) - length(intersect(a, b)))

answer_question <- function(all_rows, q, earlier) {
  condition <- if (is.null(q$where)) rep(TRUE, nrow(all_rows)) else eval(parse(text = q$where), all_rows)
  for (name in c("diagnosis", "stage")) all_rows[[name]] <- pool_rare(all_rows[[name]])
  if (!is.null(q$competing)) all_rows$status <- as.numeric(all_rows$outcome == "relapse")
  rows <- all_rows[which(condition), ]
  matched <- rows$id
  missing <- lapply(setNames(nm = unlist(q$variables)), function(name) sum(is.na(rows[[name]])))
  rows$group <- if (length(q$by)) do.call(paste, c(rows[unlist(q$by)], sep = ",")) else rep("", nrow(rows))
  rows$w <- if (is.null(q$weights)) rep(1, nrow(rows)) else rows[[q$weights]]
  rows$entry <- if (is.null(q$entry)) rep(0, nrow(rows)) else rows[[q$entry]]
  rows$time <- if (is.null(q$time)) rep(1, nrow(rows)) else rows[[q$time]]
  left_out <- list()
  drop_rows <- function(reason, is_dropped) {
    left_out[[reason]] <<- sum(is_dropped)
    rows <<- rows[!is_dropped, ]
  }
  drop_rows("with a missing value", rowSums(is.na(rows[unlist(q$required)])) > 0)
  drop_rows("with a weight of 0", rows$w == 0)
  drop_rows("with no time at risk", rows$entry >= rows$time - 1e-9)
  groups <- split(rows, rows$group)
  own_cells <- list_cells(rows, q)
  for (variable in unlist(q$summarized)) own_cells <- c(own_cells, list_cells(rows[!is.na(rows[[variable]]), ], q))
  is_near <- function(other) any(sapply(own_cells, function(a) any(sapply(other$cells, differ_by_few, a))))
  discrete <- Filter(length, lapply(q$discrete, function(names) table(rows[unlist(names)])))
  facts <- list(
    rows = length(matched), undecided = sum(is.na(condition)), missing = missing,
    sizes = lapply(groups, nrow), events = lapply(groups, function(part) sum(part$status, na.rm = TRUE)),
    has_small_category = any(is_few(unlist(discrete))),
    has_constant_category = any(sapply(discrete, function(counts) sum(counts > 0) < 2)),
    has_near_filter = any(sapply(c(list(all_rows$id), lapply(earlier, `[[`, "matched")), differ_by_few, matched)),
    near_questions = I(as.integer(unlist(lapply(Filter(is_near, earlier), `[[`, "number"))))
  )
  numbers <- tryCatch(METHODS[[q$method]](rows, q, groups), error = function(error) list(error = conditionMessage(error)))
  if (!is.null(q$shown)) drop_rows("in a group that is not shown", !rows$group %in% unlist(q$shown))
  facts <- c(facts, list(used = nrow(rows), left_out = left_out))
  if (!is.null(q$cluster)) numbers[["|clusters"]] <- length(unique(rows[[q$cluster]]))
  released <- list_cells(rows, q)
  for (variable in unlist(q$summarized)) released <- c(released, list_cells(rows[!is.na(rows[[variable]]), ], q))
  list(result = list(numbers = lapply(numbers, unname), facts = facts), release = list(number = q$number, matched = matched, cells = released))
}

folder <- commandArgs(trailingOnly = TRUE)[1]
results <- lapply(fromJSON(file.path(folder, "requests.json"), simplifyVector = FALSE), function(trial) {
  rows <- read_trial(folder, trial)
  earlier <- list()
  lapply(trial$questions, function(q) {
    answered <- answer_question(rows, q, earlier)
    if (!is.null(q$number)) earlier[[length(earlier) + 1]] <<- answered$release
    answered$result
  })
})
write_json(results, file.path(folder, "references.json"), auto_unbox = TRUE, digits = I(9), na = "null", null = "null")
