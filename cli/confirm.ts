/** Asks the user to confirm a change. */
import { MycnetError, orAborted } from "../core/mod.ts";
import type { CommandContext } from "./command.ts";
import type { CliIo } from "./io.ts";
import { printable } from "./output.ts";

type Context = Pick<CommandContext, "io" | "out" | "signal"> & {
  readonly options: { readonly yes: boolean };
};

/**
 * Returns if `--yes` was given, or the user answers yes on a terminal.
 * @param change what would happen, as an imperative without a full stop.
 * @throws `usage` without a terminal; `cancelled` for any other answer.
 */
export async function confirm(
  { io, out, options, signal }: Context,
  change: string,
): Promise<void> {
  if (options.yes) return;
  const question = `${printable(change)}?`;
  if (!io.isInteractive || !io.stderr.isTerminal || out.json) {
    throw new MycnetError("usage", "confirmation required; nothing was changed", {
      remedy: `${question} To proceed, add --yes.`,
    });
  }
  io.stderr.write(`${question} [y/N] `);
  if (/^y(es)?$/i.test(await readAnswer(io, signal))) return;
  throw new MycnetError("cancelled", "not confirmed; nothing was changed", {
    remedy: "To proceed, answer y.",
  });
}

/** A terminal delivers a whole line at once. */
async function readAnswer(io: CliIo, signal: AbortSignal): Promise<string> {
  const reader = io.stdin.getReader();
  try {
    const { value } = await orAborted(reader.read(), signal);
    return new TextDecoder().decode(value).trim();
  } finally {
    reader.cancel().catch(() => {});
  }
}
