/**
 * Decides which settings an adaptive link should have.
 *
 * The settings are a mode and a step on a ladder of compression settings, cheapest first. Mode
 * `standard` compresses as configured; `minimal` sends as few bytes as the strategy allows.
 *
 * - Sustained network pressure moves the link to the fallback mode, and to a denser step if its
 *   estimated CPU cost is low.
 * - Sustained CPU time spent on compression moves it down, unless that turns out to be slower.
 * - Sustained calm returns it to the base mode.
 *
 * The thresholds for going up and down are far apart, and a change that has to be undone doubles
 * the time that the next one waits.
 */
import type { NodeDescription } from "../identity.ts";
import type {
  AdaptationMode,
  AdaptationStrategy,
  CompressionLevel,
  Profile,
} from "../negotiation/mod.ts";

/** One compression setting. */
export interface CompressionStep {
  readonly algorithm: string;
  readonly level: CompressionLevel;
  /** Estimated CPU time of both ends per uncompressed byte, in ns. */
  readonly costNs: number;
}

/** The settings that both ends agree on. */
export interface Setting {
  readonly mode: AdaptationMode;
  /** An index into {@linkcode AdaptationPlan.steps}. */
  readonly step: number;
}

/** What a link measured in one window. */
export interface Sample {
  readonly durationMs: number;
  /** Bytes in both directions, counted before compression. */
  readonly plainBytes: number;
  /** The last round trip minus the shortest recent one. */
  readonly queueDelayMs: number;
  /** True if either end has a long send queue. */
  readonly backlogged: boolean;
  /** The share of the window spent compressing and decompressing, summed over both ends. */
  readonly cpuShare: number;
}

interface StrategyRules {
  /** The queueing delay that counts as pressure. */
  readonly queueDelayMs: number;
  /** Whether a long send queue counts as pressure. */
  readonly backlog: boolean;
  /** The zstd level of mode `minimal`. */
  readonly densest: CompressionLevel;
  /** The batching delay of mode `minimal`. */
  readonly batchDelayMs: number;
}

const strategies: Readonly<Record<AdaptationStrategy, StrategyRules>> = {
  "capability-based": { queueDelayMs: 25, backlog: true, densest: "high", batchDelayMs: 0 },
  "bandwidth-based": { queueDelayMs: 15, backlog: true, densest: "high", batchDelayMs: 2 },
  "latency-based": { queueDelayMs: 10, backlog: false, densest: "medium", batchDelayMs: 0 },
};

const uncompressed: CompressionStep = { algorithm: "none", level: "none", costNs: 0 };
const zstdSteps: readonly CompressionStep[] = [
  { algorithm: "zstd", level: "low", costNs: 4 },
  { algorithm: "zstd", level: "medium", costNs: 6 },
  { algorithm: "zstd", level: "high", costNs: 16 },
];
const blockCostNs = 2;

/** How long each condition must last, in ms. */
const sustainMs = { network: 1000, cpu: 500, calm: 3000 } as const;
/** The CPU share above which compression is reduced, and below which it may be raised. */
const highCpuShare = 0.4;
const lowCpuShare = 0.2;
/** The same two limits for the densest step, as long as it speeds up a congested network. */
const densestHighCpuShare = 0.9;
const densestLowCpuShare = 0.7;
/** The speedup that denser compression can explain. With more, the network itself got faster. */
const speedup = { least: 0.95, most: 1.5 } as const;
/** Compressing less was a mistake if traffic falls below this fraction under pressure. */
const regression = 0.7;
/** Below this traffic, in bytes per ms, a delay is not caused by this link. */
const leastBytesPerMs = 16;
/** A change is undone if the link must compress more again within this time. */
const reversalMs = 3000;
const maxPenalty = 32;
/** The penalty is dropped after this long without a change. */
const forgetMs = 120_000;

/** The settings that a link may take. Both ends derive the same plan from the handshake. */
export interface AdaptationPlan {
  readonly base: AdaptationMode;
  readonly fallback: AdaptationMode;
  readonly rules: StrategyRules;
  readonly steps: readonly CompressionStep[];
  /** The highest step of each mode. */
  readonly ceiling: Readonly<Record<AdaptationMode, number>>;
  /**
   * The fraction of a core that the CPU limits refer to. Capacity must not lower `ceiling` instead:
   * release 3 ignores it, and a proposal above the ceiling closes the link.
   */
  readonly cpus: number;
}

/**
 * Returns the plan of a profile, or undefined if it does not adapt.
 * @param algorithms those that both ends support and want, in order of preference, without `none`.
 * @param ends the two nodes, whose capacity the `capability-based` strategy uses.
 */
export function adaptationPlan(
  wanted: Profile,
  algorithms: readonly string[],
  ends: readonly Pick<NodeDescription, "capacity" | "resources">[] = [],
): AdaptationPlan | undefined {
  if (wanted.adaptation === undefined && !wanted.negotiationEnabled) return undefined;
  const { base, fallback, strategy } = wanted.adaptation ??
    { base: "standard", fallback: "minimal", strategy: "capability-based" };
  const rules = strategies[strategy];
  const steps = [uncompressed];
  const block = algorithms.find((it) => it !== "zstd");
  if (block !== undefined) steps.push({ algorithm: block, level: "low", costNs: blockCostNs });
  if (algorithms.includes("zstd")) steps.push(...zstdSteps);
  const zstdAt = (level: CompressionLevel) =>
    steps.findIndex((it) => it.algorithm === "zstd" && it.level === level);
  const standard = algorithms[0] === "zstd"
    ? zstdAt(wanted.compression)
    : Math.min(1, algorithms.length);
  const minimal = Math.max(standard, zstdAt(rules.densest));
  // Compression runs on one thread, so more than one core does not help.
  const cpus = strategy === "capability-based"
    ? Math.min(1, ...ends.map((it) => it.capacity?.cpus || it.resources?.cpus || 1))
    : 1;
  return { base, fallback, rules, steps, ceiling: { standard, minimal }, cpus };
}

/** Turns the samples of one link into proposals. */
export class AdaptationPolicy {
  readonly #plan: AdaptationPlan;
  #networkMs = 0;
  #cpuMs = 0;
  #calmMs = 0;
  #sinceChangeMs = 0;
  #relaxed = false;
  /** Multiplies the time before the link compresses less. */
  #penalty = 1;
  /** Smoothed traffic before compression, in bytes per ms. */
  #rate = 0;
  /** The traffic before the last change, if that change made compression denser than configured. */
  #rateBeforeDensest: number | undefined;
  /** The step that was last given up to save CPU time, and the traffic that it carried. */
  #abandoned: { readonly step: number; readonly rate: number } | undefined;

  /** Starts without history. */
  constructor(plan: AdaptationPlan) {
    this.#plan = plan;
  }

  /** Returns the setting to propose after this sample, if any. */
  observe(current: Setting, sample: Sample): Setting | undefined {
    const { base, ceiling } = this.#plan;
    this.#count(sample);
    let next: Setting | undefined;
    if (this.#cpuMs > 0) {
      if (this.#cpuMs >= sustainMs.cpu * this.#penalty && current.step > 0) {
        const step = Math.min(current.step - 1, ceiling.standard);
        next = { mode: step === 0 ? base : current.mode, step };
      }
    } else if (this.#networkMs >= sustainMs.network) next = this.#underPressure(current, sample);
    else if (this.#calmMs >= sustainMs.calm * this.#penalty) {
      const isReachable = current.step >= ceiling[base] ||
        this.#cpuShareOf(ceiling[base], current, sample) <= lowCpuShare;
      next = { mode: base, step: isReachable ? ceiling[base] : current.step };
    }
    return next?.mode === current.mode && next.step === current.step ? undefined : next;
  }

  /** Reports that the link changed its setting, whichever end proposed it. */
  changed(from: Setting, to: Setting): void {
    const { fallback } = this.#plan;
    const tightened = to.step > from.step || to.mode === fallback && from.mode !== fallback;
    if (tightened && this.#relaxed && this.#sinceChangeMs <= reversalMs) {
      this.#penalty = Math.min(maxPenalty, 2 * this.#penalty);
    }
    this.#relaxed = !tightened;
    const isDensest = to.step > Math.max(from.step, this.#plan.ceiling.standard);
    this.#rateBeforeDensest = isDensest ? this.#rate : undefined;
    if (to.step !== from.step) {
      const savesCpu = this.#cpuMs > 0 && to.step < from.step;
      this.#abandoned = savesCpu ? { step: from.step, rate: this.#rate } : undefined;
    }
    this.#networkMs =
      this.#cpuMs =
      this.#calmMs =
      this.#sinceChangeMs =
        0;
  }

  #count({ durationMs, plainBytes, queueDelayMs, backlogged, cpuShare }: Sample): void {
    const { rules, cpus } = this.#plan;
    const rate = plainBytes / durationMs;
    const pressed = rate >= leastBytesPerMs &&
      (queueDelayMs >= rules.queueDelayMs || rules.backlog && backlogged);
    // One long window, such as a stalled event loop, is not a sustained condition.
    const countedMs = Math.min(durationMs, sustainMs.cpu / 2);
    this.#networkMs = pressed ? this.#networkMs + countedMs : 0;
    this.#calmMs = pressed ? 0 : this.#calmMs + durationMs;
    this.#rate = this.#sinceChangeMs === 0 ? rate : (this.#rate + rate) / 2;
    const gain = this.#rate / (this.#rateBeforeDensest ?? Infinity);
    const pays = gain >= speedup.least && gain <= speedup.most && this.#calmMs < sustainMs.network;
    const limit = pays ? densestHighCpuShare : highCpuShare;
    this.#cpuMs = cpuShare / cpus > limit ? this.#cpuMs + countedMs : 0;
    this.#sinceChangeMs += durationMs;
    if (this.#sinceChangeMs > forgetMs) this.#penalty = 1;
  }

  /** Raises compression to the configured step first, and from there to the densest. */
  #underPressure(current: Setting, sample: Sample): Setting | undefined {
    const { fallback: mode, ceiling } = this.#plan;
    const step = current.step < ceiling.standard ? ceiling.standard : ceiling[mode];
    if (step <= current.step) return { mode, step };
    const abandoned = this.#abandoned;
    // A step that was given up for its CPU time, and was no faster, gets the lower limit.
    const wasNoFaster = abandoned?.step === step && abandoned.rate <= this.#rate;
    const limit = step > ceiling.standard && !wasNoFaster ? densestLowCpuShare : lowCpuShare;
    if (this.#cpuShareOf(step, current, sample) <= limit) return { mode, step };
    if (abandoned !== undefined && this.#rate < regression * abandoned.rate) {
      return { mode, step: Math.min(abandoned.step, ceiling[mode]) };
    }
    // With traffic that is too fast to compress, the delay comes from busy nodes.
    return current.step === 0 ? undefined : { mode, step: current.step };
  }

  /** Estimates the CPU share of a step, from its nominal cost and from the measured share. */
  #cpuShareOf(step: number, current: Setting, { cpuShare }: Sample): number {
    const { steps, cpus } = this.#plan;
    const { costNs } = steps[step]!;
    const scaled = current.step === 0 ? 0 : cpuShare * costNs / steps[current.step]!.costNs;
    return Math.max(scaled, costNs * this.#rate / 1e6) / cpus;
  }
}
