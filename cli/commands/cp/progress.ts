/** The progress line and summary of a copy. Progress is shown only on a terminal. */
import prettyBytes from "pretty-bytes";
import { codeOf, type Host } from "../../../core/mod.ts";
import { exitCodeOf, exitCodes, type Output, printable } from "../../output.ts";
import type { CliIo } from "../../io.ts";
import { formatTimeSpan } from "../../time_span.ts";
import type { CopiedTree, Progress } from "./copying.ts";

const tickMs = 250;
/** The weight of the last tick in the moving average of the rate. */
const weight = 0.2;

/** One terminal line that is redrawn with the progress. */
export class ProgressLine implements Progress, Disposable {
  /** Bytes that were copied so far. */
  bytes = 0;
  /** The total size, once known. For a folder, the size found so far. */
  total: number | undefined;
  /** The number of files processed, when copying a folder. */
  files: number | undefined;
  readonly #io: CliIo;
  readonly #host: Host;
  readonly #timer: Disposable | undefined;
  #note = "";
  #rate: number | undefined;
  #lastBytes: number | undefined;
  #lastMs: number;

  /** @param shown false with `--json`. */
  constructor(io: CliIo, host: Host, shown: boolean) {
    this.#io = io;
    this.#host = host;
    this.#lastMs = host.now();
    this.#timer = shown && io.stderr.isTerminal
      ? host.every(tickMs, () => this.#tick())
      : undefined;
  }

  /** Shows a message instead of the statistics until bytes move again. */
  note(text: string): void {
    this.#note = text;
    this.#lastBytes = undefined;
    if (this.#timer !== undefined) this.#write(text);
  }

  /** Returns the current text of the line. */
  text(): string {
    if (this.#note !== "") return this.#note;
    const { bytes, total } = this;
    const rate = this.#rate && Math.round(this.#rate);
    const parts = [prettyBytes(bytes)];
    if (this.files !== undefined) {
      // The total grows during the walk, so the remaining time is unknown.
      parts.unshift(`${this.files} files`);
      parts[1] += ` of ${prettyBytes(total ?? 0)} found`;
      if (rate !== undefined) parts.push(`${prettyBytes(rate)}/s`);
      return parts.join("  ");
    }
    if (total !== undefined) {
      const percent = total === 0 ? 100 : Math.floor(bytes / total * 100);
      parts.unshift(`${percent}%`.padStart(4));
      parts[1] += ` of ${prettyBytes(total)}`;
    }
    if (rate !== undefined) parts.push(`${prettyBytes(rate)}/s`);
    if (rate !== undefined && rate > 0 && total !== undefined) {
      parts.push(`${formatTimeSpan(1000 * Math.ceil((total - bytes) / rate))} left`);
    }
    return parts.join("  ");
  }

  /** Erases the line. */
  [Symbol.dispose](): void {
    if (this.#timer === undefined) return;
    this.#timer[Symbol.dispose]();
    this.#write("");
  }

  #tick(): void {
    const now = this.#host.now();
    const seconds = (now - this.#lastMs) / 1000;
    const moved = this.bytes - (this.#lastBytes ?? this.bytes);
    if (this.#lastBytes !== undefined && seconds > 0) {
      const current = Math.max(0, moved) / seconds;
      this.#rate = this.#rate === undefined
        ? current
        : this.#rate * (1 - weight) + current * weight;
    }
    if (moved > 0) this.#note = "";
    this.#lastBytes = this.bytes;
    this.#lastMs = now;
    this.#write(this.text());
  }

  #write(text: string): void {
    this.#io.stderr.write(`\r\x1b[K${text}`);
  }
}

/** Formats the size, duration and rate of a copy. */
export function formatCopy(bytes: number, resumed: number, seconds: number): string {
  const rate = seconds > 0 ? ` (${prettyBytes(Math.round((bytes - resumed) / seconds))}/s)` : "";
  const there = resumed > 0 ? `, of which ${prettyBytes(resumed)} were resumed` : "";
  return `${prettyBytes(bytes)} in ${formatTimeSpan(1000 * seconds)}${rate}${there}`;
}

/**
 * Prints the summary of a folder copy.
 * @returns the exit code of the error that aborted the copy, or 1 if any entry failed, or 0.
 */
export function reportTree(
  out: Output,
  [from, to]: readonly string[],
  copied: CopiedTree,
  seconds: number,
): number {
  const { ended, failed, failures } = copied;
  const code = ended !== undefined
    ? exitCodeOf(codeOf(ended) ?? "internal")
    : failed > 0
    ? exitCodes.failed
    : exitCodes.ok;
  if (out.json) {
    const why = ended === undefined
      ? {}
      : { ended: { code: codeOf(ended) ?? "internal", message: ended.message } };
    out.value({ from, to, ...copied, ...why, seconds });
    return code;
  }
  const parts = [
    `${pluralize(copied.files, "file")}, ` +
    formatCopy(copied.bytes, copied.resumed, seconds),
  ];
  if (copied.unchanged > 0) parts.push(`${pluralize(copied.unchanged, "file")} unchanged`);
  out.line(printable(`${from} to ${to}: `) + parts.join("; "));
  const { links, special } = copied.skipped;
  const skipped = [
    ...(links > 0 ? [pluralize(links, "symbolic link")] : []),
    ...(special > 0 ? [`${special} special (neither file nor folder)`] : []),
  ];
  if (skipped.length > 0) out.line(`skipped: ${skipped.join(", ")}`);
  const { skippedLinks = [] } = copied;
  for (const path of skippedLinks) out.line(printable(`  ${path}: a symbolic link`));
  const unnamed = links - skippedLinks.length;
  if (skippedLinks.length > 0 && unnamed > 0) out.line(`  and ${unnamed} more`);
  if (failed > 0) out.note(`${failed} could not be copied:`);
  for (const { path, message } of failures) {
    out.note(printable(`  ${path === "" ? "." : path}: ${message}`));
  }
  if (failed > failures.length) out.note(`  and ${failed - failures.length} more`);
  // The copy is only incomplete: the same command resumes it.
  return ended === undefined ? code : out.fail(ended);
}

function pluralize(count: number, what: string): string {
  return `${count} ${what}${count === 1 ? "" : "s"}`;
}
