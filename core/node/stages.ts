/** Runs the holders of one stage. One that throws or hangs is logged by name, and skipped. */
import {
  type Handover,
  type Holder,
  holders,
  type Host,
  type Kernel,
  type LiveEntry,
  raceTimeout,
  textOf,
} from "../mod.ts";
import { endsHandlers, type Stage, stageOf } from "./handover.ts";

/** How long a stop still waits for a step that has passed its timeout, in ms. */
export const overrunMs = 10_000;
/** The same for a holder that ends handlers, which has no move to complete, in ms. */
const handlerOverrunMs = 1000;

/** The warning for a step that was skipped. */
export const stepFailed = "A plugin's handover failed";

/** The request to the holders of a stage. */
export interface StageRequest extends Omit<Handover, "signal"> {
  /** True if `timeoutMs` is the caller's. It then replaces each holder's `drainTimeoutMs`. */
  readonly isExplicit?: boolean;
}

/** Runs one step of a stop for at most `limitMs`. It never rejects. */
export async function runStep(
  host: Host,
  names: { readonly plugin: string; readonly stage: string },
  limitMs: number,
  step: () => unknown,
): Promise<void> {
  const failure = Promise.try(step).then(() => undefined, textOf);
  const late = (): string => `it took longer than ${Math.round(limitMs)} ms`;
  const reason = await raceTimeout(host, limitMs, failure, late);
  if (reason !== undefined) host.log.warn(stepFailed, { ...names, reason });
}

/** Has one holder hand over. It never rejects. */
export function runHolder(
  host: Host,
  { plugin, value: holder }: LiveEntry<Holder>,
  request: StageRequest,
): Promise<void> {
  const stage = stageOf(holder);
  const timeoutMs = timeoutOf(holder, request);
  const limitMs = timeoutMs + (endsHandlers(stage) ? handlerOverrunMs : overrunMs);
  const handover: Handover = { ...request, timeoutMs, signal: new AbortController().signal };
  return runStep(host, { plugin, stage }, limitMs, () => holder.handOver?.(handover));
}

function timeoutOf(holder: Holder, { timeoutMs, isExplicit }: StageRequest): number {
  if (isExplicit || !endsHandlers(stageOf(holder))) return timeoutMs;
  const ownMs = holder.drainTimeoutMs ?? timeoutMs;
  // Without a finite limit, a holder that hangs would keep the node from stopping.
  return Number.isFinite(ownMs) ? Math.max(0, ownMs) : timeoutMs;
}

/** Has the holders of a stage hand over, including those that are contributed later. */
export async function runStage(
  { host, kernel }: { readonly host: Host; readonly kernel: Kernel },
  stage: Stage,
  request: StageRequest,
): Promise<void> {
  // A plugin that a reload restarts must not take work again. It has none to wait for.
  const atOnce: StageRequest = { ...request, timeoutMs: 0, workMs: 0, isExplicit: true };
  const present = new Set(kernel.live(holders));
  const running: Promise<void>[] = [];
  kernel.live(holders).each((value, plugin) => {
    if (stageOf(value) !== stage) return;
    if (present.has(value)) running.push(runHolder(host, { plugin, value }, request));
    else void runHolder(host, { plugin, value }, atOnce);
  });
  await Promise.all(running);
}
