/**
 * The node's audit log of denied actions, and of access to sessions.
 *
 * Each line of `audit.log` in the node's folder is a JSON object with `at` (ISO 8601), `node`,
 * `type`, `act`, `what`, `reason` and `count`. Repeats within a few seconds share one line, so
 * every denial is counted but a flood adds few lines. A full file is rotated to `audit.log.1`,
 * replacing the previous one.
 */
import { type Host, textOf, type Timer } from "../../../core/mod.ts";
import type { AuditEntry } from "../../shared/node/audit.ts";
import { privateMode } from "../../shared/storage/state_files.ts";

/** How long denials are batched before they are written. */
const everyMs = 2000;
/** Maximum distinct denials per batch. Further ones are only counted. */
const maxMatters = 200;
/** The size at which the file is rotated. */
const maxFileBytes = 4 * 1024 * 1024;

/** Records policy denials in the node's `audit.log`, one JSON object per line. */
export class AuditLog implements AsyncDisposable {
  /** Why the last write failed, or undefined if it succeeded. */
  problem: string | undefined;
  readonly #path: string;
  readonly #host: Host;
  #refusals = new Map<string, AuditEntry & { at: string; count: number }>();
  #timer: Timer | undefined;
  #writing: Promise<void> = Promise.resolve();

  constructor(path: string, host: Host) {
    this.#path = path;
    this.#host = host;
  }

  /** Records an action. */
  note(action: AuditEntry): void {
    const { node, act, what, token = "" } = action;
    const matter = `${node} ${act} ${what} ${token}`;
    const rest = {
      node: "",
      type: "",
      act,
      what: "",
      reason: "too many denials to record individually",
    };
    const [key, entry] = this.#refusals.size < maxMatters || this.#refusals.has(matter)
      ? [matter, action]
      : ["", rest];
    const known = this.#refusals.get(key);
    if (known !== undefined) return void known.count++;
    const at = new Date(this.#host.wallTime()).toISOString();
    this.#refusals.set(key, { at, ...entry, count: 1 });
    this.#timer ??= this.#host.after(everyMs, () => this.#flush());
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#timer?.[Symbol.dispose]();
    this.#flush();
    await this.#writing;
  }

  #flush(): void {
    this.#timer = undefined;
    if (this.#refusals.size === 0) return;
    const lines = [...this.#refusals.values()].map((it) => `${JSON.stringify(it)}\n`).join("");
    this.#refusals = new Map();
    this.#writing = this.#writing.then(() => this.#write(lines));
  }

  async #write(lines: string): Promise<void> {
    const path = this.#path;
    try {
      const size = await Deno.stat(path).then((it) => it.size, () => 0);
      if (size + lines.length > maxFileBytes) await Deno.rename(path, `${path}.1`);
      await Deno.writeTextFile(path, lines, { append: true, mode: privateMode });
      this.problem = undefined;
    } catch (error) {
      this.problem = textOf(error);
    }
  }
}
