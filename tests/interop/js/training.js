// Local SGD for logistic regression between exchanges (SPEC 7.5.4). Weights hold `coef` in row-major order, followed by `intercept`.

const STEPS = 60;
const INITIAL_LEARNING_RATE = 0.3;
/** The fraction of an exchange's weight update that is added to the control variate. */
export const CONTROL_GAIN = 0.5 / (INITIAL_LEARNING_RATE * STEPS);
/** The batch size is limited so that training on a large dataset does not block the connections. */
const BATCH_ROWS = 256;

/** Return the class probabilities for a standardized row. */
export function predictProbabilities(weights, x) {
  const classes = weights.length / (x.length + 1);
  const outputs = Array.from({ length: classes }, (_, k) =>
    x.reduce((f, v, i) => f + v * weights[i * classes + k], weights[x.length * classes + k]),
  );
  const max = Math.max(...outputs);
  const exponentials = outputs.map((f) => Math.exp(f - max));
  const sum = exponentials.reduce((a, b) => a + b);
  return exponentials.map((value) => value / sum);
}

/** Return the gradient of the mean loss over rows [{x, y}] plus the L2 penalty, which excludes the intercept. */
export function computeGradient(rows, weights, alpha) {
  const size = rows[0].x.length;
  const classes = weights.length / (size + 1);
  const gradient = weights.map((w, at) => (at < size * classes ? alpha * w : 0));
  for (const { x, y } of rows) {
    predictProbabilities(weights, x).forEach((p, k) => {
      const residual = (p - (k === y ? 1 : 0)) / rows.length;
      x.forEach((v, i) => (gradient[i * classes + k] += residual * v));
      gradient[size * classes + k] += residual;
    });
  }
  return gradient;
}

/** Run one local update and return the new weights. The learning rate decays with `exchanges`, the number completed so far. */
export function runLocalUpdate(rows, weights, control, alpha, exchanges) {
  const rate = INITIAL_LEARNING_RATE / Math.sqrt(1 + exchanges / 20);
  const batches = Math.ceil(rows.length / BATCH_ROWS);
  let w = weights;
  // The steps are numbered across updates, because a long table has more batches than one update has steps.
  for (let step = exchanges * STEPS; step < (exchanges + 1) * STEPS; step++) {
    const gradient = computeGradient(
      rows.filter((_, i) => i % batches === step % batches),
      w,
      alpha,
    );
    w = w.map((value, at) => value - rate * (gradient[at] - control[at]));
  }
  return w;
}
