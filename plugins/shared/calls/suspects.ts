/**
 * The rule for work that may have killed its process, such as by running out of memory.
 *
 * Jobs, steps, workflow bodies and timers are stored and tried again. Each counts its _losses_: how
 * often in a row its process ended while it ran. Its neighbours have the same count at first, so
 * they are run further and further apart, until only the culprit's count rises.
 *
 * | losses | it runs                                       |
 * |--------|-----------------------------------------------|
 * | 0, 1   | as usual                                      |
 * | 2      | beside few other suspects                     |
 * | 3      | beside no other suspect                       |
 * | 4      | no more: it is set aside until it is retried  |
 */
import { AsyncLocalStorage } from "node:async_hooks";
import { type Capability, capability } from "../../../core/mod.ts";

/** The numbers of losses from which each rule applies. No work gets beyond `ever`. */
export const lossLimits = { suspect: 2, alone: 3, setAside: 4, ever: 8 } as const;

/** How a suspect is kept apart from other suspects. */
export type Isolation = "limited" | "alone";

/** Returns how work must be isolated, or undefined if it runs as usual. */
export function isolationOf(losses = 0, isLastAttempt = false): Isolation | undefined {
  if (losses < lossLimits.suspect) return undefined;
  return losses >= lossLimits.alone || isLastAttempt ? "alone" : "limited";
}

/**
 * Returns the count to store before a timer or body starts, which holds if it never ends.
 *
 * These record their starts only after a failover, so one loss has already gone unrecorded.
 */
export function lossesIfLost(losses = 1): number {
  return losses + 1;
}

/**
 * True if work that had to run alone has killed its process.
 * @param wasWaiting true if it had lent its slot, so that another suspect is the likelier cause.
 */
export function isCulprit(losses: number, wasWaiting = false): boolean {
  return !wasWaiting || losses >= lossLimits.ever;
}

/** Says why work was set aside. */
export function setAsideReason(losses: number): string {
  return `its process was lost ${losses} times in a row while it ran, so it is set aside`;
}

/** Lists the first few of some names, for health. */
export function listCulprits(labels: readonly string[]): string {
  const shown = labels.slice(0, 3).join(", ");
  return labels.length > 3 ? `${shown} and ${labels.length - 3} more` : shown;
}

/** One suspect, for the time that it runs. */
export interface Suspect {
  /** Names it in health, and so without a key or an id, such as `a job of "images"`. */
  readonly label: string;
  /** Durably records whether it runs without its slot, so that a loss then is not blamed on it. */
  recordWaiting?(isWaiting: boolean): Promise<unknown>;
}

/**
 * The right to run one suspect. Dispose of it only once the outcome is durable: the next suspect may
 * kill the process, and the loss would count against this one too.
 */
export interface SuspectSlot extends Disposable {
  readonly isolation: Isolation;
  /** Starts the suspect. */
  run<T>(suspect: Suspect, work: () => T): T;
  /** Lets other suspects run until `other` has settled, and then takes a slot again. */
  lendDuring<T>(other: Promise<T>): Promise<T>;
}

/** Limits the suspects that run on a node, of whatever kind. */
export interface Suspects {
  /** Waits for a slot, first come, first served. @throws the signal's reason. */
  acquire(isolation: Isolation, signal: AbortSignal): Promise<SuspectSlot>;
  /** Takes a slot if one is free. */
  tryAcquire(isolation: Isolation): SuspectSlot | undefined;
}

/** The capability token of {@linkcode Suspects}. */
export const suspects: Capability<Suspects> = capability("mycnet.suspects");

/** The slot of the suspect whose code is running. */
export const currentSlot: AsyncLocalStorage<SuspectSlot | undefined> = new AsyncLocalStorage();

/** Awaits work that may be a suspect too, and would then wait for the caller's slot for ever. */
export function awaitOtherWork<T>(other: Promise<T>): Promise<T> {
  return currentSlot.getStore()?.lendDuring(other) ?? other;
}
