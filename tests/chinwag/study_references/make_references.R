# Fit each reference model on the pooled rows and write references.json.
# Run in this folder: Rscript make_references.R. README.md lists the packages.
suppressPackageStartupMessages({
  library(survival); library(splines); library(sandwich); library(metafor); library(lme4); library(jsonlite)
})
tight <- glm.control(epsilon = 1e-14, maxit = 100)
tight_cox <- coxph.control(eps = 1e-13, toler.chol = 1e-14, iter.max = 100)
estimates <- function(fit, covariance = vcov(fit)) list(coef = unname(coef(fit)), se = unname(sqrt(diag(covariance))))

mixed <- function(formula, rows, family) {
  if (family == "gaussian") {
    fit <- lmer(formula, rows)
  } else {
    fit <- glmer(formula, rows, family, control = glmerControl("bobyqa", tolPwrss = 1e-12))
  }
  list(coef = unname(fixef(fit)), se = unname(sqrt(diag(as.matrix(vcov(fit))))), group_sd = sqrt(VarCorr(fit)[[1]][1]))
}

pool <- function(fits, term, method = "REML") {
  y <- sapply(fits, function(fit) coef(fit)[[term]])
  v <- sapply(fits, function(fit) vcov(fit)[term, term])
  fixed <- rma(y, v, method = "FE")
  random <- rma(y, v, method = method, control = list(threshold = 1e-12, maxiter = 10000))
  list(coef = unname(c(y, fixed$b, random$b)), se = unname(c(sqrt(v), fixed$se, random$se)), heterogeneity = c(random$tau2, random$I2, random$QE))
}

at_times <- function(formula, rows, times) {
  table <- summary(survfit(formula, rows, conf.type = "log-log"), times = times)
  list(at_risk = table$n.risk, survival = table$surv, ci_low = table$lower, ci_high = table$upper)
}

results <- list(versions = sapply(c("base", "survival", "sandwich", "metafor", "lme4"), function(name) format(packageVersion(name)), simplify = FALSE))

indo <- read.csv("indo_rct.csv")
indo$y <- indo$outcome == "1_yes"
full <- glm(y ~ rx * gender + risk, binomial, indo, control = tight)
reduced <- glm(y ~ gender + risk, binomial, indo, control = tight)
treatment <- c(2, 5)
wald <- drop(coef(full)[treatment] %*% solve(vcov(full)[treatment, treatment], coef(full)[treatment]))
results$indo_joint <- list(chi2 = c(wald, deviance(reduced) - deviance(full)), covariance = unname(vcov(full)))
fit <- glm(y ~ rx + I(age / 10), poisson, indo, control = tight)
results$indo_risk_ratio <- estimates(fit, vcovHC(fit, "HC0"))
fit <- lm(y ~ rx + risk, indo)
results$indo_risk_difference <- estimates(fit, vcovHC(fit, "HC0"))
results$indo_polynomial <- estimates(glm(y ~ rx + poly(age, 3), binomial, indo, control = tight))
results$indo_spline <- estimates(glm(y ~ rx + ns(age, knots = c(40, 50), Boundary.knots = c(25, 68)), binomial, indo, control = tight))
results$indo_mixed <- mixed(y ~ rx + risk + (1 | centre), indo, "binomial")
large <- split(indo, indo$centre)[1:2]
results$indo_by_site <- pool(lapply(large, function(rows) glm(y ~ risk + rx, binomial, rows, control = tight)), "risk")

opt <- read.csv("opt.csv")
results$opt_no_intercept <- estimates(lm(weight ~ 0 + education + age, opt))
fit <- lm(weight ~ (arm + education) * age, opt, weights = bmi)
results$opt_weighted <- estimates(fit)
results$opt_weighted_hc1 <- estimates(fit, vcovHC(fit, "HC1"))
fit <- lm(weight ~ arm + age, opt)
results$opt_clustered <- estimates(fit, vcovCL(fit, ~centre, "HC1"))
results$opt_shared_clusters <- estimates(fit, vcovCL(fit, ~education, "HC1"))
complete <- opt[!is.na(opt$weight), ]
knots <- quantile(complete$age, c(0.05, 1 / 3, 2 / 3, 0.95))
results$opt_spline <- estimates(lm(weight ~ ns(age, knots = knots[2:3], Boundary.knots = knots[c(1, 4)]), complete))
results$opt_mixed <- mixed(bmi ~ arm + age + (1 | centre), opt, "gaussian")
results$opt_mixed_logistic <- mixed(I(bmi >= 30) ~ arm + age + (1 | centre), opt, "binomial")
fits <- lapply(split(opt, opt$centre), function(rows) lm(bmi ~ age + arm, rows))
results$opt_by_site <- pool(fits, "age")
results$opt_by_site_dl <- pool(fits, "age", "DL")

cgd <- read.csv("cgd.csv")
fit <- coxph(Surv(start, stop, status) ~ treat + age + strata(centre), cgd, control = tight_cox)
results$cgd_entry <- estimates(fit)
for (scale in c("km", "identity", "log")) results[[paste0("cgd_ph_", scale)]] <- unname(cox.zph(fit, scale)$table[, "chisq"])
reduced <- coxph(Surv(start, stop, status) ~ age + strata(centre), cgd, control = tight_cox)
results$cgd_likelihood_ratio <- 2 * (fit$loglik[2] - reduced$loglik[2])
results$cgd_clustered <- estimates(coxph(Surv(start, stop, status) ~ treat + age + strata(centre, sex), cgd, cluster = id, control = tight_cox))
first <- cgd[cgd$start == 0, ]
score <- fitted(glm(I(treat == "rIFN-g") ~ age + sex + weight, binomial, first, control = tight))
is_treated <- first$treat == "rIFN-g"
first$w <- ifelse(is_treated, 1 / score, 1 / (1 - score))
results$cgd_weighted <- estimates(coxph(Surv(stop, status) ~ treat + strata(centre), first, weights = w, robust = TRUE, control = tight_cox))
difference <- function(w) diff(sapply(c(FALSE, TRUE), function(group) weighted.mean(first$age[is_treated == group], w[is_treated == group])))
results$cgd_balance <- c(difference(rep(1, nrow(first))), difference(first$w)) / sqrt(mean(tapply(first$age, is_treated, var)))
results$cgd_at <- at_times(Surv(stop, status) ~ treat, first, c(90, 180, 270))
results$cgd_at_with_entry <- at_times(Surv(start, stop, status) ~ 1, cgd, c(90, 180, 270))[-1]

opt$preterm <- opt$days < 259
fit <- coxph(Surv(days, preterm) ~ arm + age + strata(centre), opt, weights = bmi / 25, robust = TRUE, control = tight_cox)
results$opt_weighted_ties <- estimates(fit)

write_json(results, "references.json", digits = I(13), auto_unbox = TRUE, pretty = TRUE)
