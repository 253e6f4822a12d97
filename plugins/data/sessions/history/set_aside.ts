/**
 * A running consumer's dead letter queue for one shard. A key whose change keeps failing is set
 * aside, so that the shard's other changes go on. It is retried with exponential backoff.
 */
import { shorten } from "@mycnet/protocols/text";
import { backoffMs, type Host, MycnetError, textOf } from "../../../../core/mod.ts";
import { maxReasonLength, maxSetAside, type SetAsideKey } from "./consumer_requests.ts";

const retries = { initial: 2000, cap: 5 * 60_000, least: 0.5 };

interface Entry extends SetAsideKey {
  readonly failures: number;
  dueMs: number;
}

/** The keys that are set aside in one shard. */
export class SetAsideKeys {
  readonly #host: Host;
  readonly #entries = new Map<string, Entry>();

  constructor(host: Host) {
    this.#host = host;
  }

  get size(): number {
    return this.#entries.size;
  }

  get isFull(): boolean {
    return this.size >= maxSetAside;
  }

  get keys(): string[] {
    return [...this.#entries.keys()];
  }

  /** What the shard stores. */
  get stored(): SetAsideKey[] {
    return Array.from(this.#entries.values(), ({ key, reason }) => ({ key, reason }));
  }

  /** The keys to try again now, the longest overdue first. */
  get due(): string[] {
    const nowMs = this.#host.now();
    const due = [...this.#entries.values()].filter((it) => it.dueMs <= nowMs);
    return due.sort((a, b) => a.dueMs - b.dueMs).map((it) => it.key);
  }

  /** The time until the next key is due, in ms. Undefined if there is none. */
  get nextDueInMs(): number | undefined {
    if (this.size === 0) return undefined;
    const dueMs = Math.min(...this.#entries.values().map((it) => it.dueMs));
    return Math.max(0, Math.ceil(dueMs - this.#host.now()));
  }

  has(key: string): boolean {
    return this.#entries.has(key);
  }

  /** Takes over stored keys. They are due at once, since this node may have better code. */
  load(keys: readonly SetAsideKey[]): void {
    for (const it of keys) this.#entries.set(it.key, { ...it, failures: 0, dueMs: 0 });
  }

  /**
   * Checks that some keys can be added.
   * @throws `too_large`, which quotes `cause`.
   */
  checkRoom(keys: readonly string[], cause: unknown): void {
    if (this.size + keys.filter((it) => !this.has(it)).length <= maxSetAside) return;
    const message = `${reasonOf(cause)}; its shard has ${maxSetAside} keys set aside already`;
    throw new MycnetError("too_large", message, {
      remedy: "Fix the handler, or the sessions that `mycnet sessions set-aside` lists.",
    });
  }

  /** Adds a key, or notes that its retry has failed. */
  add(key: string, cause: unknown): void {
    const failures = this.#entries.get(key)?.failures ?? 0;
    const dueMs = this.#host.now() + backoffMs(retries, failures, this.#host.random());
    this.#entries.set(key, { key, reason: reasonOf(cause), failures: failures + 1, dueMs });
  }

  /** Has a key tried again now, because it has changed. */
  makeDue(key: string): void {
    const entry = this.#entries.get(key)!;
    entry.dueMs = Math.min(entry.dueMs, this.#host.now());
  }

  delete(key: string): void {
    this.#entries.delete(key);
  }
}

/** Returns the text of an error as it is stored. */
export function reasonOf(cause: unknown): string {
  return shorten(textOf(cause), maxReasonLength);
}
