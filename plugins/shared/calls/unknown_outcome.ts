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
  let cause = error;
  for (let depth = 0; depth < maxCauses && cause !== undefined; depth++) {
    const parts = partsOf(cause, "name", "code", "message", "syscall", "mayHaveRun", "cause");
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
    cause = parts.cause;
  }
  return isUnknown;
}

/** True if a keyed call has run and its answer is lost, so that no repeat can learn more. */
export function isAnswerGone(error: unknown): boolean {
  let cause = error;
  for (let depth = 0; depth < maxCauses && cause !== undefined; depth++) {
    const parts = partsOf(cause, "code", "cause");
    if (parts.code === "answer_gone") return true;
    cause = parts.cause;
  }
  return false;
}

/** True for the code of an error after which a transaction may have committed. */
export function isCommitUnknown(code: unknown): boolean {
  return code === "transaction_unknown" || code === "transaction_incomplete";
}

function matches(pattern: RegExp, text: unknown): boolean {
  return typeof text === "string" && pattern.test(text.slice(0, 2000));
}
