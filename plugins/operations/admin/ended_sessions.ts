/**
 * The browser sessions that were signed out, whose cookies are still validly signed.
 *
 * A cookie outlasts a restart, so these are kept in a file until they expire. A session is known by
 * its token's name and its expiry, which is unique.
 */
import { dirname } from "node:path";
import { z } from "zod";
import { type Host, MycnetError, textOf } from "../../../core/mod.ts";
import {
  folderMode,
  privateMode,
  readTextIfExists,
  writeFileAtomic,
} from "../../shared/storage/state_files.ts";

/** Beyond this many for one token, all its older sessions count as ended too. */
const maxRemembered = 256;
const fileSchema = z.lazy(() => z.array(z.tuple([z.string(), z.array(z.number())])));

/** The ended sessions of one node. */
export class EndedSessions {
  readonly #host: Pick<Host, "wallTime" | "id" | "log">;
  readonly #path: string;
  /** The expiries for each token, in rising order. */
  #expiries = new Map<string, number[]>();
  /** When the file was found unreadable. Any session from before may have been in it. */
  #lostAt = -Infinity;
  #loading: Promise<void> | undefined;
  #saving: Promise<unknown> = Promise.resolve();

  constructor(host: Pick<Host, "wallTime" | "id" | "log">, path: string) {
    this.#host = host;
    this.#path = path;
  }

  /** Reads the file, once. Await it before the first `has`. */
  load(): Promise<void> {
    return this.#loading ??= this.#read();
  }

  /** True if a session has ended. @param since when it began. */
  has(token: string, since: number, expiry: number): boolean {
    const expiries = this.#expiries.get(token) ?? [];
    const mayBeForgotten = expiries.length >= maxRemembered && expiry < expiries[0];
    return since < this.#lostAt || mayBeForgotten || expiries.includes(expiry);
  }

  /** Ends a session at once. @throws `unavailable` if that could not be stored. */
  async add(token: string, expiry: number): Promise<void> {
    const now = this.#host.wallTime();
    const expiries = [...this.#expiries.get(token) ?? [], expiry].filter((it) => it > now);
    this.#expiries.set(token, expiries.sort((a, b) => a - b).slice(-maxRemembered));
    const saved = this.#saving.then(() => this.#write());
    this.#saving = saved.catch(() => {});
    await saved;
  }

  async #read(): Promise<void> {
    try {
      const text = await readTextIfExists(this.#path) ?? "[]";
      this.#expiries = new Map(fileSchema.parse(JSON.parse(text)));
    } catch (error) {
      this.#lostAt = this.#host.wallTime();
      const fields = { path: this.#path, error: textOf(error) };
      this.#host.log.warn("Failed to read the ended sessions, so browsers sign in again", fields);
    }
  }

  async #write(): Promise<void> {
    try {
      await Deno.mkdir(dirname(this.#path), { recursive: true, mode: folderMode });
      const text = JSON.stringify([...this.#expiries]);
      await writeFileAtomic(this.#path, text, privateMode, this.#host.id());
    } catch (cause) {
      const message = `the session has ended only until this node restarts: ${textOf(cause)}`;
      const remedy = "Replace the token to end it for good.";
      throw new MycnetError("unavailable", message, { cause, remedy });
    }
  }
}
