/**
 * Network coordinates: the distance between two members' coordinates estimates their round trip.
 *
 * A coordinate has eight Euclidean dimensions for the core of the network, and a height for the
 * round trip between the member and that core (Dabek, Cox, Kaashoek, Morris 2004, section 5.4). An
 * adjustment, derived from the mean error of recent estimates, is added (Lee et al. 2010). All
 * values are in seconds. On the wire, a coordinate follows a version byte in the payload of an ack.
 */
import { MsgpackReader, MsgpackWriter, WireError } from "../swim/wire/msgpack.ts";
import type { Context } from "./context.ts";

/** The number of dimensions. Coordinates with another number are rejected. */
export const dimensions = 8;
/** The first byte of a payload. */
const payloadVersion = 1;
/** The largest plausible component of a coordinate, in seconds. */
const maxSeconds = 1000;

/** An immutable Vivaldi network coordinate. All fields except `error` are in seconds. */
export interface Coordinate {
  /** The Euclidean position, with {@linkcode dimensions} components. */
  readonly vec: Float64Array;
  /** The relative error of estimates: 0 is perfect, and 1.5 is the initial value. */
  readonly error: number;
  /** Added to each estimate; may be negative. */
  readonly adjustment: number;
  /** The height, which models access link latency. At least `heightMin`. */
  readonly height: number;
}

/** The distance without adjustments, seconds. */
export function rawDistance(a: Coordinate, b: Coordinate): number {
  let sum = 0;
  for (let i = 0; i < dimensions; i++) sum += (a.vec[i]! - b.vec[i]!) ** 2;
  return Math.sqrt(sum) + a.height + b.height;
}

/** The estimated round trip, seconds. */
export function distance(a: Coordinate, b: Coordinate): number {
  const raw = rawDistance(a, b);
  const adjusted = raw + a.adjustment + b.adjustment;
  return adjusted > 0 ? adjusted : raw;
}

/** True if all components are finite and plausible. */
export function isValid(coordinate: Coordinate): boolean {
  const { vec, error, adjustment, height } = coordinate;
  const possible = (value: number) => Math.abs(value) <= maxSeconds; // False for NaN too.
  return vec.length === dimensions && vec.every(possible) && possible(adjustment) &&
    possible(height) && height >= 0 && possible(error) && error >= 0;
}

/** Encodes a coordinate as an ack payload. */
export function encodeCoordinate(
  writer: MsgpackWriter,
  coordinate: Coordinate,
): Uint8Array<ArrayBuffer> {
  writer.reset().byte(payloadVersion).map(4).key("Adjustment");
  writer.float(coordinate.adjustment).key("Error");
  writer.float(coordinate.error).key("Height");
  writer.float(coordinate.height).key("Vec");
  writer.items(dimensions);
  for (const value of coordinate.vec) writer.float(value);
  return writer.copy();
}

/**
 * Decodes an ack payload.
 * @throws {WireError} if it is not a valid coordinate.
 */
export function decodeCoordinate(payload: Uint8Array): Coordinate {
  if (payload[0] !== payloadVersion) {
    throw new WireError(`a coordinate of version ${payload[0]}, expected ${payloadVersion}`);
  }
  const reader = new MsgpackReader();
  reader.reset(payload, 1);
  const vec = new Float64Array(dimensions);
  let error = NaN, adjustment = NaN, height = NaN, found = 0;
  for (let left = reader.entries(64); left > 0; left--) {
    reader.raw();
    if (reader.is("Vec")) {
      found = reader.items(64);
      if (found !== dimensions) {
        throw new WireError(`a coordinate of ${found} dimensions, expected ${dimensions}`);
      }
      for (let i = 0; i < dimensions; i++) vec[i] = reader.float();
    } else if (reader.is("Error")) error = reader.float();
    else if (reader.is("Adjustment")) adjustment = reader.float();
    else if (reader.is("Height")) height = reader.float();
    else reader.skip();
  }
  const coordinate = { vec, error, adjustment, height };
  if (found === 0 || !isValid(coordinate)) throw new WireError("an invalid coordinate");
  return coordinate;
}

// Vivaldi (Dabek, Cox, Kaashoek, Morris: "Vivaldi: A Decentralized Network Coordinate System",
// SIGCOMM 2004), with Serf's refinements, so that mixed clusters agree on distances.
//
// Each answered probe provides a round trip and the other member's coordinate. The algorithm models
// a spring between the two points, whose rest length is the round trip. The spring moves our point
// along the line between them, by more if our error is high and the other's is low (figure 3 of the
// paper). The refinements:
//
// - A median filter over the last three round trips ignores single spikes (Ledlie, Gardner, Seltzer
//   2007, section 4.1).
// - A window of recent residuals gives the adjustment (Lee et al. 2010).
// - Weak gravity towards the origin keeps the whole system from drifting (Ledlie, section 4.3).

/** Tuning parameters of the Vivaldi algorithm. */
export interface VivaldiConfig {
  /** The initial and maximum error. Default 1.5. */
  readonly errorMax: number;
  /** How much one sample changes the error, 0 to 1 (the paper's c_e). Default 0.25. */
  readonly errorGain: number;
  /** How far one sample moves the point, 0 to 1 (the paper's c_c). Default 0.25. */
  readonly moveGain: number;
  /** The number of residuals averaged for the adjustment; 0 disables it. Default 20. */
  readonly adjustmentWindow: number;
  /** The minimum height, in seconds. Default 10e-6. */
  readonly heightMin: number;
  /** Round-trip samples per member in the median filter. Default 3. */
  readonly latencyFilter: number;
  /** The distance from the origin at which gravity pulls one second per sample, seconds. Larger is weaker. Default 150. */
  readonly gravityRho: number;
  /** The maximum accepted round-trip time, in ms. Default 10,000. */
  readonly maxRttMs: number;
}

/** Serf's defaults. */
export const vivaldiDefaults: VivaldiConfig = Object.freeze({
  errorMax: 1.5,
  errorGain: 0.25,
  moveGain: 0.25,
  adjustmentWindow: 20,
  heightMin: 10e-6,
  latencyFilter: 3,
  gravityRho: 150,
  maxRttMs: 10_000,
});

/** Points closer than this coincide, and shorter round trips are raised to it. In seconds. */
const epsilonSeconds = 1e-6;

/** Maintains this node's network coordinate from round-trip samples. */
export class Vivaldi {
  readonly #config: VivaldiConfig;
  readonly #random: () => number;
  readonly #residuals: Float64Array;
  readonly #origin: Coordinate;
  #residualAt = 0;
  /** The last round trips of each member, seconds. */
  readonly #samples: Map<string, number[]> = new Map();
  #coordinate: Coordinate;

  /** `random` gives numbers in [0, 1), for directions between points that coincide. */
  constructor(random: () => number, config: VivaldiConfig = vivaldiDefaults) {
    this.#config = config;
    this.#random = random;
    this.#residuals = new Float64Array(config.adjustmentWindow);
    this.#origin = this.#start();
    this.#coordinate = this.#origin;
  }

  /** This node's coordinate. */
  get coordinate(): Coordinate {
    return this.#coordinate;
  }

  /** The number of members with samples. */
  get size(): number {
    return this.#samples.size;
  }

  /**
   * Records a round trip to a member at `other`, which must be valid. Returns false if the time is
   * out of range. Samples are kept until you call `forget` for the member.
   */
  update(name: string, other: Coordinate, rttMs: number): boolean {
    if (!(rttMs >= 0 && rttMs <= this.#config.maxRttMs)) return false;
    const rtt = this.#median(name, rttMs / 1000);
    this.#pull(other, rtt);
    this.#adjust(other, rtt);
    this.#gravitate();
    if (!isValid(this.#coordinate)) {
      this.#coordinate = this.#start();
      this.#residuals.fill(0);
    }
    return true;
  }

  /** Drops the samples of a member. */
  forget(name: string): void {
    this.#samples.delete(name);
  }

  #start(): Coordinate {
    return {
      vec: new Float64Array(dimensions),
      error: this.#config.errorMax,
      adjustment: 0,
      height: this.#config.heightMin,
    };
  }

  #median(name: string, rtt: number): number {
    let samples = this.#samples.get(name);
    if (samples === undefined) this.#samples.set(name, samples = []);
    samples.push(rtt);
    if (samples.length > this.#config.latencyFilter) samples.shift();
    return samples.toSorted((a, b) => a - b)[samples.length >> 1]!;
  }

  /** The paper's figure 3. */
  #pull(other: Coordinate, sample: number): void {
    const { errorGain, errorMax, moveGain } = this.#config;
    const here = this.#coordinate;
    const estimate = distance(here, other);
    const rtt = Math.max(sample, epsilonSeconds);
    const sampleError = Math.abs(estimate - rtt) / rtt;
    const weight = here.error / Math.max(here.error + other.error, epsilonSeconds);
    const gain = errorGain * weight;
    const error = Math.min(sampleError * gain + here.error * (1 - gain), errorMax);
    this.#coordinate = this.#moved({ ...here, error }, moveGain * weight * (rtt - estimate), other);
  }

  /** Sets the adjustment to half of the mean residual; the other side adds its own half. */
  #adjust(other: Coordinate, rtt: number): void {
    const residuals = this.#residuals;
    if (residuals.length === 0) return;
    residuals[this.#residualAt] = rtt - rawDistance(this.#coordinate, other);
    this.#residualAt = (this.#residualAt + 1) % residuals.length;
    let sum = 0;
    for (const residual of residuals) sum += residual;
    this.#coordinate = { ...this.#coordinate, adjustment: sum / (2 * residuals.length) };
  }

  #gravitate(): void {
    const away = distance(this.#origin, this.#coordinate);
    const pull = (away / this.#config.gravityRho) ** 2;
    this.#coordinate = this.#moved(this.#coordinate, -pull, this.#origin);
  }

  /**
   * Returns `from` pushed away from `other` by `force` seconds, or pulled towards it if `force` is
   * negative.
   */
  #moved(from: Coordinate, force: number, other: Coordinate): Coordinate {
    const { direction, apart } = this.#direction(from, other);
    const vec = from.vec.map((value, i) => value + direction[i]! * force);
    let height = from.height;
    if (apart > epsilonSeconds) {
      height = Math.max(
        this.#config.heightMin,
        height + (height + other.height) * force / apart,
      );
    }
    return { ...from, vec, height };
  }

  /**
   * Returns the unit vector from `other` towards `from`, and their distance. The direction is
   * random if they coincide.
   */
  #direction(
    from: Coordinate,
    other: Coordinate,
  ): { readonly direction: Float64Array; readonly apart: number } {
    const apart = from.vec.map((value, i) => value - other.vec[i]!);
    const length = Math.hypot(...apart);
    if (length > epsilonSeconds) {
      return { direction: apart.map((value) => value / length), apart: length };
    }
    const random = apart.map(() => this.#random() - 0.5);
    const size = Math.hypot(...random);
    if (size > epsilonSeconds) return { direction: random.map((value) => value / size), apart: 0 };
    const axis = new Float64Array(dimensions);
    axis[0] = 1;
    return { direction: axis, apart: 0 };
  }
}

const nothing = new Uint8Array(0);

/**
 * This node's coordinate, and each member's as of its last ack. Only members are measured, which
 * bounds the size.
 */
export class Coordinates {
  readonly #c: Context;
  readonly #vivaldi: Vivaldi;
  readonly #known: Map<string, Coordinate> = new Map();
  #encoded: { readonly coordinate: Coordinate; readonly payload: Uint8Array } | undefined;

  constructor(context: Context) {
    this.#c = context;
    this.#vivaldi = new Vivaldi(context.random);
  }

  /** This node's coordinate. */
  get here(): Coordinate {
    return this.#vivaldi.coordinate;
  }

  /** Returns the coordinate of a member, including this node. */
  of(name: string): Coordinate | undefined {
    // This node's coordinate is meaningless before the first measurement.
    if (name === this.#c.name) return this.#known.size === 0 ? undefined : this.here;
    return this.#known.get(name);
  }

  /** Returns the payload for acks. */
  payload(): Uint8Array {
    if (!this.#c.config.coordinates) return nothing;
    const coordinate = this.here;
    if (this.#encoded?.coordinate !== coordinate) {
      this.#encoded = { coordinate, payload: encodeCoordinate(this.#c.writer, coordinate) };
    }
    return this.#encoded.payload;
  }

  /** Records a member's answer to a probe. */
  measured(name: string, rttMs: number, payload: Uint8Array): void {
    if (!this.#c.config.coordinates || payload.length === 0) return;
    try {
      const coordinate = decodeCoordinate(payload);
      if (this.#vivaldi.update(name, coordinate, rttMs)) {
        this.#known.set(name, coordinate);
        return;
      }
    } catch {
      // Counted below, together with invalid round trips.
    }
    this.#c.counters.coordinatesRefused++;
  }

  /** Drops a member's coordinate and samples. */
  forget(name: string): void {
    this.#known.delete(name);
    this.#vivaldi.forget(name);
  }
}
