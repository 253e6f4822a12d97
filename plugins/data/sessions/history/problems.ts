/** The texts and commands with which operators are told about a consumer's problems. */
import { shorten } from "@mycnet/protocols/text";
import { MycnetError, textOf } from "../../../../core/mod.ts";
import { lossLimits } from "../../../shared/calls/suspects.ts";

const maxFailureLength = 500;
const maxShownKeyLength = 100;
/** A key that a shell passes on as it is. */
const plainKey = /^\w[\w./@:-]{0,63}$/;

/** The `details.reason` of a handler's error that no key has caused. */
export const outageReason = "outage";

/** Why a consumer is held up. */
export interface Failure {
  readonly error: unknown;
  /** The key whose change fails alone, and how an operator gets past it. */
  readonly blame?: { readonly key: string; readonly remedy: string } | undefined;
}

/** True if a handler has said that its error is no key's fault. */
export function isOutage(error: unknown): boolean {
  return error instanceof MycnetError && Object(error.details).reason === outageReason;
}

/** Returns the command that lists a consumer's keys that are set aside. */
export function listCommand(type: string, consumer: string): string {
  return `\`mycnet sessions set-aside ${type} ${consumer}\``;
}

/** Returns the command that sets a key aside. It has `KEY` for one that would need quotes. */
export function addCommand(type: string, consumer: string, key = "KEY"): string {
  const word = plainKey.test(key) ? key : "KEY";
  return `\`mycnet sessions set-aside ${type} ${consumer} --add ${word}\``;
}

/** Says how an operator retries what a consumer has parked. It continues a sentence. */
export function howToRetry(type: string, consumer: string): string {
  return `run \`mycnet sessions retry-consumer ${type} ${consumer}\``;
}

/** Returns a failure as it is stored. A long error is cut, so that the remedy stays. */
export function textOfFailure({ error, blame }: Failure): string {
  if (blame === undefined) return shorten(textOf(error), maxFailureLength);
  const shownKey = shorten(JSON.stringify(blame.key), maxShownKeyLength);
  const remedy = `. ${blame.remedy}`;
  const problem = `at the key ${shownKey}: ${textOf(error)}`;
  const text = shorten(problem, maxFailureLength - remedy.length) + remedy;
  return shorten(text, maxFailureLength);
}

/**
 * Returns the error of work that is parked, because it keeps killing its process.
 * @param where completes the message, as in `at this change`.
 */
export function parkedError(where: string, remedy?: string): MycnetError {
  const message = `its process was lost ${lossLimits.setAside} times in a row ${where}`;
  return new MycnetError("internal", message, { remedy });
}

/** Returns the problem of a consumer that gets no changes until an operator acts. */
export function stoppedFor(problem: string): string {
  return `it is stopped, because ${problem}`;
}

/** Returns the problem of a consumer that has missed deletions, and cannot find out which. */
export function keepsDeleted(type: string, consumer: string): string {
  return "it has missed changes, and may keep deleted sessions; give it onListed, or empty its " +
    `copy and run \`mycnet sessions drop-consumer ${type} ${consumer} --yes\``;
}
