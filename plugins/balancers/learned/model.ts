/**
 * An online model of one method's latency on one server.
 *
 * ```text
 * log(latency) = f(log(input size)) + a x log(1 + calls in flight) + b x reported load
 * ```
 *
 * `f` is piecewise linear. A Kalman filter fits the coefficients and tracks their drift, and its
 * covariance says how certain a prediction is. Logarithms keep outliers from dominating the fit.
 */

/** The inputs of a prediction. */
export interface Features {
  /** From {@linkcode sizeFeature}. */
  readonly size: number;
  readonly inFlight: number;
  readonly load: number;
}

/** The knots of `f`: 64 bytes to 16 MiB, in steps of a factor of 8. */
const knots = 7;
const queueAt = knots;
const loadAt = knots + 1;
const dimensions = knots + 2;
/** Prior variances: of the overall level, of the step between two knots, and of `a` and `b`. */
const prior = { level: 100, step: 1, slope: 0.1 };
/** The variance that each sample adds to the coefficients, as a share of the noise. */
const drift = 0.005;
const minNoise = 0.01;
/** An error of more standard deviations than this is an outlier, or a change of the server. */
const surprise = 2.5;
/**
 * The fit ignores outliers, so a server that is usually fast but often stalls would get every call.
 * Repeated outliers therefore raise its predictions, up to sevenfold. The first two are free.
 */
const stall = { maxStep: 3, free: 6, cap: 14, weight: 0.25, decay: 0.996 };
/** Added to every latency, so that differences of microseconds do not count. */
const offsetMs = 0.25;
/** Scratch space: the covariance times the feature vector. */
const gain = new Float64Array(dimensions);

/** Returns the position of an input size among the knots. */
export function sizeFeature(bytes: number): number {
  return Math.min(knots - 1.001, Math.max(0, Math.log2(bytes / 64) / 3));
}

/** Converts a latency to the model's logarithmic scale. */
export function toLog(ms: number): number {
  return Math.log(ms + offsetMs);
}

/** The inverse of {@linkcode toLog}. */
export function toMs(log: number): number {
  return Math.max(0, Math.exp(log) - offsetMs);
}

/** Multiplies the feature vector by the row of `values` that starts at `row`. */
function dot(values: Float64Array, row: number, size: number, queue: number, load: number): number {
  const knot = size | 0;
  const lower = values[row + knot];
  return lower + (size - knot) * (values[row + knot + 1] - lower) +
    queue * values[row + queueAt] + load * values[row + loadAt];
}

/** Predicts latencies on the scale of {@linkcode toLog}, in constant time and memory. */
export class LatencyModel {
  samples = 0;
  readonly #weights = new Float64Array(dimensions);
  readonly #covariance = new Float64Array(dimensions * dimensions);
  /** The variance of a sample around its prediction. */
  #noise = 0.25;
  #usualInFlight = 0;
  /** The decaying sum of how far samples exceed the outlier limit. */
  #excess = 0;

  constructor() {
    this.#loosen(prior.level, prior.step);
    // Until samples show otherwise, a server handles one call at a time.
    this.#weights[queueAt] = 1;
    for (const at of [queueAt, loadAt]) this.#covariance[at * dimensions + at] = prior.slope;
  }

  /** Returns the predicted latency. */
  predict({ size, inFlight, load }: Features): number {
    // A server that hangs yields no samples, so an unusual backlog always counts as a queue.
    const known = Math.min(inFlight, 2 * this.#usualInFlight + 1);
    const backlog = known < inFlight ? Math.log((1 + inFlight) / (1 + known)) : 0;
    const stalls = stall.weight * Math.max(0, this.#excess - stall.free);
    return dot(this.#weights, 0, size, Math.log(1 + known), load) + backlog + stalls;
  }

  /** Returns the standard error of the prediction. */
  uncertainty({ size, inFlight, load }: Features): number {
    const queue = Math.log(1 + inFlight);
    const covariance = this.#covariance;
    const knot = size | 0;
    gain[knot] = dot(covariance, knot * dimensions, size, queue, load);
    gain[knot + 1] = dot(covariance, (knot + 1) * dimensions, size, queue, load);
    gain[queueAt] = dot(covariance, queueAt * dimensions, size, queue, load);
    gain[loadAt] = dot(covariance, loadAt * dimensions, size, queue, load);
    return Math.sqrt(Math.max(0, dot(gain, 0, size, queue, load)));
  }

  /** Adds a sample. */
  learn(features: Features, latency: number): void {
    const { size, inFlight, load } = features;
    const queue = Math.log(1 + inFlight);
    const weights = this.#weights;
    const covariance = this.#covariance;
    const noise = this.#noise;
    const expected = this.uncertainty(features) ** 2 + noise;
    const limit = surprise * Math.sqrt(expected);
    // One slow response must not exclude a server, but a series of them raises the limit.
    const residual = latency - dot(weights, 0, size, queue, load);
    const error = Math.min(limit, residual);
    const excess = Math.min(stall.maxStep, residual - error);
    this.#excess = Math.min(stall.cap, stall.decay * this.#excess + excess);
    // An excluded server has few chances to show that it has recovered, so one must suffice.
    this.#loosen(error < -limit ? error * error : drift * noise, 0);
    for (const at of [Math.round(size), queueAt, loadAt]) {
      const diagonal = at * dimensions + at;
      if (at < knots || covariance[diagonal] < prior.slope) covariance[diagonal] += drift * noise;
    }
    for (let i = 0; i < dimensions; i++) {
      gain[i] = dot(covariance, i * dimensions, size, queue, load);
    }
    const scale = 1 / (dot(gain, 0, size, queue, load) + noise);
    for (let i = 0; i < dimensions; i++) {
      weights[i] += gain[i] * error * scale;
      for (let j = 0; j < dimensions; j++) {
        covariance[i * dimensions + j] -= gain[i] * gain[j] * scale;
      }
    }
    const rate = 1 / Math.min(16, ++this.samples + 3);
    const observed = noise * Math.min(surprise ** 2, error * error / expected);
    this.#noise = Math.max(minNoise, noise + rate * (observed - noise));
    this.#usualInFlight += rate * (inFlight - this.#usualInFlight);
  }

  /** Adds variance to the level of `f`, and to each step between its knots. */
  #loosen(level: number, step: number): void {
    for (let i = 0; i < knots; i++) {
      for (let j = 0; j < knots; j++) {
        this.#covariance[i * dimensions + j] += level + step * Math.min(i, j);
      }
    }
  }
}
