/** Validates the keys and names that frames carry as UTF-8. */
import { MycnetError } from "../../../core/mod.ts";

/** @throws `invalid_argument` for a lone surrogate, which would arrive as U+FFFD. */
export function checkWellFormed(field: string, text: unknown): void {
  if (typeof text !== "string" || text.isWellFormed()) return;
  const message = `${field}: ${JSON.stringify(text.slice(0, 80))} has a lone surrogate`;
  throw new MycnetError("invalid_argument", message, {
    remedy: "Cut text between characters, or pass text.toWellFormed().",
  });
}
