/**
 * Chooses among the servers of one method by their predicted latencies.
 *
 * A server is excluded from a call if it is clearly slower than the best, even allowing for the
 * uncertainty of both predictions. `adaptive`'s rule chooses among the rest. Always taking the best
 * prediction would chase noise, and send all clients to the same server.
 *
 * A new or failing server has no prediction, and gets exactly the calls that `adaptive` would give
 * it. Excluding it would overload the last server left when a bug makes calls fail everywhere.
 *
 * Excluded servers take turns at trial calls, which show whether they have changed. Trials draw on
 * a budget that is too small to move the 99th percentile. One that turns out fast is refunded.
 */
import { cheaperOfTwo } from "@mycnet/protocols/balancing";
import type { AttemptOutcome, Candidate } from "../../../core/mod.ts";
import { adaptiveExponents } from "../../shared/calls/balancing.ts";
import { LruCache } from "../../shared/collections/lru_cache.ts";
import { LatencyModel, sizeFeature, toLog, toMs } from "./model.ts";

/** The number of servers with a model. The least recently used is evicted. */
export const maxServers = 128;
/** The number of calls that earn one trial. */
export const callsPerTrial = 250;
/** The maximum burst of trials. */
export const maxTrials = 4;
/** Predictions within this factor of each other count as equal. */
const tolerance = Math.log(1.25);
/** The samples before a model is used. First calls are slow, because of JIT compilation. */
const warmupSamples = 3;
/** A server with more than `limit` excess failures has no prediction. */
const failures = { limit: 2, cap: 5, toleratedRate: 0.01 };
/**
 * A server whose error rate is this far above the mean has no prediction either. Declared errors
 * are no failures, but they empty its queue, so it would be predicted to be the fastest.
 */
const errorRateMargin = 0.2;

interface Server {
  readonly model: LatencyModel;
  /** The cumulative sum (CUSUM) of its failures beyond the tolerated rate. */
  excessFailures: number;
  /** The number of the call that was its last trial. */
  triedAt: number;
}

/** True if a server's predictions can be used. */
function isPredictable(server: Server | undefined): server is Server {
  return server !== undefined && server.model.samples >= warmupSamples &&
    server.excessFailures <= failures.limit;
}

function meanErrorRate(candidates: readonly Candidate[]): number {
  return candidates.reduce((sum, { errorRate = 0 }) => sum + errorRate, 0) / candidates.length;
}

/** The models and the trial budget of one method. */
export class LearnedChooser {
  readonly #servers = new LruCache<Server>(maxServers);
  #calls = 0;
  /** The trial budget, in calls. */
  #budget = 0;
  /** Set if the last choice was a trial: the latency up to which it is refunded. */
  #refundUpTo: number | undefined;
  /** The moving average of the size feature, for calls that are described without an input. */
  #usualSize = 0;

  /** Returns a candidate's index. Only `observe` spends the budget, so a dry run costs nothing. */
  choose(
    candidates: readonly Candidate[],
    bytes: number | undefined,
    random: () => number,
  ): number {
    this.#refundUpTo = undefined;
    const usual = cheaperOfTwo(candidates, adaptiveExponents, random);
    const maxErrorRate = meanErrorRate(candidates) + errorRateMargin;
    const modelOf = ({ id, errorRate = 0 }: Candidate): LatencyModel | undefined => {
      const server = this.#servers.get(id);
      return isPredictable(server) && errorRate <= maxErrorRate ? server.model : undefined;
    };
    if (modelOf(candidates[usual]) === undefined) return usual;
    const size = this.#sizeOf(bytes);
    let limit = Infinity;
    const lowerBounds = candidates.map((candidate) => {
      const model = modelOf(candidate);
      if (model === undefined) return Infinity;
      const features = { size, inFlight: candidate.inFlight, load: candidate.load };
      const latency = model.predict(features);
      const margin = model.uncertainty(features);
      limit = Math.min(limit, latency + margin + tolerance);
      return latency - margin;
    });
    const shortlist = candidates.filter((_, at) => lowerBounds[at] <= limit);
    const trial = shortlist.length < candidates.length && this.#budget >= callsPerTrial
      ? this.#nextTrial(candidates.filter((_, at) => lowerBounds[at] > limit), size, limit)
      : undefined;
    this.#refundUpTo = trial && limit;
    return candidates.indexOf(
      trial ?? shortlist[cheaperOfTwo(shortlist, adaptiveExponents, random)],
    );
  }

  /** Records that the last choice is sent to a server. Returns the callback for its outcome. */
  observe({ id, inFlight, load }: Candidate, bytes: number): (outcome: AttemptOutcome) => void {
    const server = this.#servers.get(id) ??
      this.#servers.set(id, { model: new LatencyModel(), excessFailures: 0, triedAt: 0 });
    const features = { size: sizeFeature(bytes), inFlight, load };
    const refundUpTo = this.#refundUpTo;
    this.#usualSize += (features.size - this.#usualSize) / Math.min(64, ++this.#calls);
    this.#earn(refundUpTo === undefined ? 1 : 1 - callsPerTrial);
    if (refundUpTo !== undefined) server.triedAt = this.#calls;
    return ({ status, tookMs }) => {
      const latency = toLog(tookMs);
      if (status === "failed") {
        server.excessFailures = Math.min(failures.cap, server.excessFailures + 1);
      } else if (status === "answered") {
        server.excessFailures = Math.max(0, server.excessFailures - failures.toleratedRate);
        server.model.learn(features, latency);
        if (refundUpTo !== undefined && latency <= refundUpTo) {
          this.#earn(callsPerTrial);
          server.triedAt = -1; // It also gets the next trial.
        }
      } else if (isPredictable(server) && latency > server.model.predict(features)) {
        // A response would have taken at least this long.
        server.model.learn(features, latency);
      }
    };
  }

  /** Returns a server's predicted latency in ms; undefined if it is new or failing. */
  predictMs({ id, inFlight, load }: Candidate, bytes: number | undefined): number | undefined {
    const server = this.#servers.get(id);
    if (!isPredictable(server)) return undefined;
    return toMs(server.model.predict({ size: this.#sizeOf(bytes), inFlight, load }));
  }

  /** Returns the server whose last trial is the oldest. One that is only busy needs no trial. */
  #nextTrial(excluded: readonly Candidate[], size: number, limit: number): Candidate | undefined {
    let next: Candidate | undefined;
    let oldest = Infinity;
    for (const candidate of excluded) {
      const server = this.#servers.get(candidate.id);
      if (!isPredictable(server) || server.triedAt >= oldest) continue;
      if (server.model.predict({ size, inFlight: 0, load: candidate.load }) <= limit) continue;
      next = candidate;
      oldest = server.triedAt;
    }
    return next;
  }

  #sizeOf(bytes: number | undefined): number {
    return bytes === undefined ? this.#usualSize : sizeFeature(bytes);
  }

  #earn(calls: number): void {
    this.#budget = Math.min(maxTrials * callsPerTrial, this.#budget + calls);
  }
}
