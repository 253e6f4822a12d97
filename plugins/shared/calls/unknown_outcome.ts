/**
 * Recognizes the errors that leave open whether a request has taken effect: it has timed out, was
 * aborted, or has lost its connection. A failure to connect proves that nothing was sent.
 */
import { partsOf, statedReason } from "../../../core/mod.ts";

const maxCauses = 10;
/** As in `TimeoutError`, `ETIMEDOUT`, `ECONNRESET`, `BrokenPipe` or `StripeConnectionError`. */
const lostNames =
  /timeout|timed_?out|abort_?err|conn(ection)?_?(reset|aborted|error|lost|closed)|broken_?pipe|^EPIPE$|UnexpectedEof|UND_ERR_SOCKET/i;
/** Deno's `fetch` and some database clients say it only in the message. */
const lostMessages =
  /timed out|timeout|socket hang up|broken pipe|connection (was )?(closed|reset|terminated|lost)|error reading a body|end of file before|unexpected eof/i;
const unsentTexts =
  /ECONNREFUSED|ENOTFOUND|EAI_AGAIN|CONNECT_TIMEOUT|ConnectionRefused|\(Connect\)/;

/** True if the work that has thrown this error may have taken effect all the same. */
export function hasUnknownOutcome(error: unknown): boolean {
  let isUnknown = false;
  for (const cause of causesOf(error)) {
    const parts = partsOf(cause, "name", "code", "message", "syscall", "mayHaveRun");
    const { name, code, message, syscall, mayHaveRun } = parts;
    if (isCommitUnknown(code)) return true;
    // A shard may refuse a change after its handler has run, and then stores nothing.
    if (statedReason(cause) === "disk_short") return false;
    // A declared error is its handler's answer.
    if (typeof mayHaveRun === "boolean") return mayHaveRun && code !== "application";
    if (syscall === "connect" || [name, code, message].some((it) => matches(unsentTexts, it))) {
      return false;
    }
    isUnknown ||= matches(lostNames, name) || matches(lostNames, code) ||
      matches(lostMessages, message);
  }
  return isUnknown;
}

/** True if a keyed call has run and its answer is lost, so that no repeat can learn more. */
export function isAnswerGone(error: unknown): boolean {
  return causesOf(error).some((it) => partsOf(it, "code").code === "answer_gone");
}

/** True if a call of the cluster says that it may have run. A keyed one goes on after an abort. */
export function isUnfinishedCall(error: unknown): boolean {
  const isCall = causesOf(error).some((it) => partsOf(it, "mayHaveRun").mayHaveRun === true);
  return isCall && hasUnknownOutcome(error);
}

/** Yields an error and its causes. */
function* causesOf(error: unknown): Generator<unknown> {
  for (let depth = 0; depth < maxCauses && error !== undefined; depth++) {
    yield error;
    error = partsOf(error, "cause").cause;
  }
}

/** True for the code of an error after which a transaction may have committed. */
export function isCommitUnknown(code: unknown): boolean {
  return code === "transaction_unknown" || code === "transaction_incomplete";
}

function matches(pattern: RegExp, text: unknown): boolean {
  return typeof text === "string" && pattern.test(text.slice(0, 2000));
}
