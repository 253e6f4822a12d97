/**
 * A shard's prepared transactions, as rows beside its sessions.
 *
 * Rows cannot be listed, so each transaction takes a numbered slot, and a header row holds the
 * number of slots. A ring of rows holds the ids of the latest commits, as evidence after a restore.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import type { Row } from "@mycnet/protocols/sessions";
import type { Host } from "../../../core/kernel/host.ts";
import { checkFormat, formatVersions } from "../../shared/formats.ts";
import type { Term } from "../host/term.ts";

const headerRow = "t";
const slotRow = (slot: number): string => `t${slot}`;
const commitRow = (count: number): string => `c${count % rememberedCommits}`;
const rememberedCommits = 256;
/** The one row that sessions share: the highest event number of deleted sessions. */
const eventFloorRow = "floor";

/** The notification for subscribers when a call's changes commit. */
export type Notice = readonly [key: string, last: number, events: Uint8Array[], deleted: boolean];

/** A transaction's changes to one shard. */
export interface PreparedWork {
  readonly id: string;
  readonly xid: string;
  /** The id of the node that may commit or abort it. */
  readonly coordinator: string;
  /** The keys that it has locked. */
  readonly keys: readonly string[];
  readonly rows: readonly Row[];
  readonly notices: readonly Notice[];
}

type StoredRow = [key: string, value: Uint8Array | null, due: number];
type StoredWork = [string, string, string, string[], StoredRow[], Notice[]];

/** The prepared transactions of one term. Writes throw as `Term.append`, and change nothing then. */
export class PreparedStore {
  readonly #term: Term;
  readonly #host: Pick<Host, "wallTime">;
  readonly #slots = new Map<string, number>();
  readonly #free: number[] = [];
  #slotCount = 0;
  #commits = 0;

  constructor(term: Term, host: Pick<Host, "wallTime">) {
    this.#term = term;
    this.#host = host;
  }

  /**
   * Returns the work of earlier terms, or undefined if the shard has never prepared any.
   * @throws `format_too_new`.
   */
  load(): PreparedWork[] | undefined {
    const header = this.#term.read(headerRow);
    if (header === undefined) return undefined;
    const [version, slots, commits] = decode(header) as number[];
    checkFormat("prepared sessions", `shard ${this.#term.primary.shard}`, version);
    this.#slotCount = slots;
    this.#commits = commits;
    const found: PreparedWork[] = [];
    for (let slot = slots - 1; slot >= 0; slot--) {
      const value = this.#term.read(slotRow(slot));
      if (value === undefined) {
        this.#free.push(slot);
        continue;
      }
      const [id, xid, coordinator, keys, stored, notices] = decode(value) as StoredWork;
      const rows = stored.map(([key, value, due]) => ({ key, value: value ?? undefined, due }));
      this.#slots.set(id, slot);
      found.push({ id, xid, coordinator, keys, rows, notices });
    }
    return found;
  }

  /** Stores work without applying it. */
  prepare({ id, xid, coordinator, keys, rows, notices }: PreparedWork): void {
    const slot = this.#free.at(-1) ?? this.#slotCount;
    const stored = rows.map(({ key, value, due }): StoredRow => [key, value ?? null, due]);
    const value = encode([id, xid, coordinator, keys, stored, notices]);
    const writes: Row[] = [{ key: slotRow(slot), value, due: 0 }];
    if (slot === this.#slotCount) writes.push(header(slot + 1, this.#commits));
    this.#term.append({ time: this.#host.wallTime(), rows: writes });
    if (this.#free.pop() === undefined) this.#slotCount++;
    this.#slots.set(id, slot);
  }

  /** Applies prepared work and frees its slot, in one entry. */
  commit({ id, rows }: PreparedWork, onCommit: (() => void) | undefined): void {
    const writes = [
      ...rows.filter((it) => it.key !== eventFloorRow || this.#raisesFloor(it)),
      { key: commitRow(this.#commits), value: encode(id), due: 0 },
      header(this.#slotCount, this.#commits + 1),
    ];
    this.#finish(id, writes, onCommit);
    this.#commits++;
  }

  /** Discards prepared work. */
  abort(id: string): void {
    this.#finish(id, [], undefined);
  }

  /** Checks whether a transaction is among the latest that have committed. */
  hasCommitted(id: string): boolean {
    for (let count = Math.min(this.#commits, rememberedCommits); count-- > 0;) {
      const value = this.#term.read(commitRow(count));
      if (value !== undefined && decode(value) === id) return true;
    }
    return false;
  }

  #finish(id: string, rows: Row[], onCommit: (() => void) | undefined): void {
    const slot = this.#slots.get(id)!;
    rows.push({ key: slotRow(slot), value: undefined, due: 0 });
    this.#term.append({ time: this.#host.wallTime(), rows, onCommit });
    this.#slots.delete(id);
    this.#free.push(slot);
  }

  /** Another session may have raised the floor further since this write was prepared. */
  #raisesFloor({ value }: Row): boolean {
    const current = this.#term.read(eventFloorRow);
    return current === undefined || (decode(value!) as number) > (decode(current) as number);
  }
}

function header(slots: number, commits: number): Row {
  const value = encode([formatVersions["prepared sessions"], slots, commits]);
  return { key: headerRow, value, due: 0 };
}
