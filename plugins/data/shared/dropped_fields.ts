/**
 * Logs the fields of a stored input that the running code's schema drops: those that its sender has
 * not declared either, and any of an input that release 9 has stored. Others keep it from running.
 */
import type { LogFields, RateLimitedLogger } from "../../../core/mod.ts";
import { hasStrippedFields, strippedFields } from "../../shared/records/unknown_fields.ts";

const maxNames = 10;

/** An input that was stored, perhaps by another version. */
interface StoredInput {
  readonly kind: "timer" | "job" | "signal";
  /** Its method, queue or signal. Each has a rate limit of its own. */
  readonly subject: string;
  readonly stored: unknown;
  readonly parsed: unknown;
  readonly retiredFields?: readonly string[] | undefined;
}

/** Warns with the names of the dropped fields, if there are any. Their values are not logged. */
export function logDroppedFields(
  log: Pick<RateLimitedLogger, "say">,
  { kind, subject, stored, parsed, retiredFields = [] }: StoredInput,
  where: LogFields,
): void {
  if (!hasStrippedFields(stored, parsed)) return;
  const names = new Set(strippedFields(stored, parsed).map((it) => it.name));
  for (const path of retiredFields) names.delete(path.split(".").at(-1)!);
  if (names.size === 0) return;
  const dropped = [...names].slice(0, maxNames).join(", ");
  const message = `A ${kind} has fields that its schema drops`;
  log.say("warn", message, { ...where, dropped }, subject);
}
