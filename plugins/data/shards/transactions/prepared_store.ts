/**
 * Stores a shard's part of two-phase commit as replicated rows, so that the next primary finds it.
 *
 * - `t<n>` is a numbered _slot_. It holds either a transaction's prepared work, or a _decision_ to
 *   commit that this shard has made and that other shards may still ask for.
 * - `t` is the header. It has the number of slots, so that all can be read by key.
 * - `c<n>` is a ring with the ids of the latest commits that Raft has decided. They are the
 *   evidence of those commits if the coordination store is restored from a backup.
 *
 * A transaction is decided either by one of its shards, the decider, or by Raft. On the decider,
 * the steps are `decide` and later `forget`. On any other shard they are `prepare`, and then
 * `commit` or `abort`.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { eventFloorRow, type ReadRow, type Receipt, type Row } from "@mycnet/protocols/sessions";
import { hasDecider } from "@mycnet/protocols/transactions";
import type { Host } from "../../../../core/mod.ts";
import { checkFormat, formatVersions } from "../../../shared/storage/formats.ts";
import type { RowRange } from "../rows/row_order.ts";
import type { PendingChange } from "../store/mod.ts";
import type { Term } from "../term/term.ts";
import type { Cause } from "../term/term_part.ts";

const headerRow = "t";
const slotRow = (slot: number): string => `t${slot}`;
const slotPattern = /^t(\d+)$/;
const commitRow = (count: number): string => `c${count % rememberedCommits}`;
const rememberedCommits = 256;
/** All rows of the ring. A colon sorts just after the digits. */
const commitRows: RowRange = { after: "c", before: "c:" };
/** The rows of all slots. */
export const slotRows: RowRange = { after: "t", before: "u" };

/** Returns the number of the slot that a row is, or undefined for any other row. */
export function slotOfRow(row: string): string | undefined {
  return slotPattern.exec(row)?.[1];
}

/** The notification for subscribers when a call's changes commit. */
export interface Notice {
  /** The session's key. */
  readonly key: string;
  /** The number of the last of `events`. */
  readonly lastEvent: number;
  /** The encoded events that the call published. */
  readonly events: Uint8Array[];
  /** True if the call deleted the session. */
  readonly deleted: boolean;
}

/** A transaction's changes to one shard. */
export interface PreparedWork {
  readonly id: string;
  /** Its global id, by which recovery finds out who decides it. */
  readonly xid: string;
  /** The id of the node that may commit or abort it. */
  readonly coordinator: string;
  /** The keys that it has locked. */
  readonly keys: readonly string[];
  readonly rows: readonly Row[];
  readonly notices: readonly Notice[];
  /**
   * Set if this is a decision to commit, whose changes are already applied: the other participants.
   */
  readonly others?: readonly string[] | undefined;
  /** Set if the shard keeps a history. */
  readonly cause?: Cause | undefined;
}

type StoredRow = [key: string, value: Uint8Array | null, due: number];
type StoredNotice = [key: string, lastEvent: number, events: Uint8Array[], deleted: boolean];
type StoredWork = [
  id: string,
  xid: string,
  coordinator: string,
  keys: string[],
  rows: StoredRow[],
  notices: StoredNotice[],
  others?: string[],
  cause?: Cause,
];

/**
 * The prepared transactions of one term. Writes throw as `Term.append`, and change nothing then.
 */
export class PreparedStore {
  /** The decisions to commit that other shards may still need, by transaction id. */
  readonly decisions: Map<string, PreparedWork> = new Map();
  readonly #term: Term;
  readonly #host: Pick<Host, "wallTime">;
  /** The slot of each transaction, by its id. */
  readonly #slots = new Map<string, number>();
  /** The unused slots. */
  readonly #freeSlots: number[] = [];
  #slotCount = 0;
  /**
   * How many commits the ring has ever taken. The next one goes to this position, modulo its size.
   */
  #commitCount = 0;
  /** How far the header of `create` has got. See `isCreating`. */
  #header: "absent" | "appended" | "committed" = "absent";

  constructor(term: Term, host: Pick<Host, "wallTime">) {
    this.#term = term;
    this.#host = host;
  }

  /**
   * Returns the work of earlier terms, or undefined if the shard has no header: it has never taken
   * part in a transaction.
   * @throws `format_too_new`.
   */
  load(): PreparedWork[] | undefined {
    const stored = this.#term.read(headerRow);
    const encoded = stored ?? (this.#term.needsRepair ? this.#deriveHeader() : undefined);
    if (encoded === undefined) return undefined;
    const [version, slots, commits] = decode(encoded) as number[];
    checkFormat("prepared sessions", `shard ${this.#term.primary.shard}`, version);
    if (stored !== undefined) this.#header = "committed";
    this.#slotCount = slots;
    this.#commitCount = commits;
    const found: PreparedWork[] = [];
    for (let slot = slots - 1; slot >= 0; slot--) {
      const value = this.#term.read(slotRow(slot));
      if (value === undefined) {
        this.#freeSlots.push(slot);
        continue;
      }
      const work = decodeWork(value);
      this.#slots.set(work.id, slot);
      if (work.others === undefined) found.push(work);
      else this.decisions.set(work.id, work);
    }
    return found;
  }

  /** Stores work without applying it. */
  prepare(work: PreparedWork): void {
    this.#appendInSlot(work, { time: this.#host.wallTime(), rows: [] });
  }

  /** Replaces the stored form of prepared work. */
  replace(work: PreparedWork): void {
    const row = { key: slotRow(this.#slots.get(work.id)!), value: encodeWork(work), due: 0 };
    this.#term.write([row]);
  }

  /** Stores the header again, if it was lost. */
  restoreHeader(): void {
    if (this.#slotCount > 0 || this.#commitCount > 0) this.create();
  }

  /** Commits on the deciding shard: the rows, the call's result and the decision are one entry. */
  decide(
    rows: readonly Row[],
    decision: PreparedWork | undefined,
    receipt: Receipt,
    onCommit: () => void,
    cause?: Cause,
  ): void {
    const change = { time: this.#host.wallTime(), rows: this.#applicable(rows), receipt, onCommit };
    if (decision === undefined) return this.#term.append(change, cause);
    this.#appendInSlot(decision, change, cause);
    this.decisions.set(decision.id, decision);
  }

  /** Deletes decisions. Unknown ids are ignored. */
  forget(ids: readonly string[]): void {
    const known = [...new Set(ids)].filter((id) => this.decisions.has(id));
    if (known.length > 0) this.#appendAndFree(known, [], undefined);
    for (const id of known) this.decisions.delete(id);
  }

  /** True while the shard's first header is appended, but not committed. */
  get isCreating(): boolean {
    return this.#header === "appended";
  }

  /** Stores the header, if the shard has none, so that later terms take part in recovery. */
  create(): void {
    if (this.#header !== "absent") return;
    this.#term.append({
      time: this.#host.wallTime(),
      rows: [header(this.#slotCount, this.#commitCount)],
      onCommit: () => this.#header = "committed",
    });
    this.#header = "appended";
  }

  /** Applies prepared work and frees its slot, in one entry. */
  commit(work: PreparedWork, onCommit: (() => void) | undefined): void {
    const { id, xid, rows, cause = { kind: "transaction", id } } = work;
    // A decision that a shard has made survives a restore of Raft, so it needs no entry in the
    // ring.
    if (hasDecider(xid)) return this.#appendAndFree([id], this.#applicable(rows), onCommit, cause);
    const writes = [
      ...this.#applicable(rows),
      { key: commitRow(this.#commitCount), value: encode(id), due: 0 },
      header(this.#slotCount, this.#commitCount + 1),
    ];
    this.#appendAndFree([id], writes, onCommit, cause);
    this.#commitCount++;
  }

  /** Discards prepared work. */
  abort(id: string): void {
    this.#appendAndFree([id], [], undefined);
  }

  /** Checks whether a transaction is among the latest that have committed. */
  hasCommitted(id: string): boolean {
    for (let count = Math.min(this.#commitCount, rememberedCommits) - 1; count >= 0; count--) {
      const value = this.#term.read(commitRow(count));
      if (value !== undefined && decode(value) === id) return true;
    }
    return false;
  }

  /** Rebuilds a lost header from the remaining slots and commits, if there are any. */
  #deriveHeader(): Uint8Array | undefined {
    let slots = 0;
    for (const { key } of this.#term.scan(slotRows)) {
      slots = Math.max(slots, Number(key.slice(headerRow.length)) + 1);
    }
    const hasCommits = !this.#term.isEmpty(commitRows);
    if (slots === 0 && !hasCommits) return undefined;
    // The true count is lost. Counting the ring as full makes `hasCommitted` search all of it.
    return header(slots, hasCommits ? rememberedCommits : 0).value;
  }

  /** Appends a change together with the write that stores `work` in a free or new slot. */
  #appendInSlot(
    work: PreparedWork,
    change: PendingChange & { readonly rows: Row[] },
    cause?: Cause,
  ): void {
    const slot = this.#freeSlots.at(-1) ?? this.#slotCount;
    change.rows.push({ key: slotRow(slot), value: encodeWork(work), due: 0 });
    if (slot === this.#slotCount) change.rows.push(header(slot + 1, this.#commitCount));
    this.#term.append(change, cause);
    if (this.#freeSlots.length > 0) this.#freeSlots.pop();
    else this.#slotCount++;
    this.#slots.set(work.id, slot);
  }

  /** Appends `rows` together with the writes that free the slots of some transactions. */
  #appendAndFree(
    ids: readonly string[],
    rows: Row[],
    onCommit: (() => void) | undefined,
    cause?: Cause,
  ): void {
    const slots = ids.map((id) => this.#slots.get(id)!);
    for (const slot of slots) rows.push({ key: slotRow(slot), value: undefined, due: 0 });
    this.#term.append({ time: this.#host.wallTime(), rows, onCommit }, cause);
    for (const id of ids) this.#slots.delete(id);
    this.#freeSlots.push(...slots);
  }

  /** Leaves out a write that would lower the event floor, the high-water mark of event numbers. */
  #applicable(rows: readonly Row[]): Row[] {
    return rows.filter((it) => it.key !== eventFloorRow || this.#raisesFloor(it));
  }

  /** Another session may have raised the floor further since this write was prepared. */
  #raisesFloor({ value }: Row): boolean {
    const current = this.#term.read(eventFloorRow);
    return current === undefined || (decode(value!) as number) > (decode(current) as number);
  }
}

function encodeWork(
  { id, xid, coordinator, keys, rows, notices, others, cause }: PreparedWork,
): Uint8Array {
  const stored = rows.map(({ key, value, due }): StoredRow => [key, value ?? null, due]);
  const fields = [id, xid, coordinator, keys, stored, notices.map(noticeToTuple)];
  // The optional fields at the end are left out when they are absent.
  if (cause !== undefined) return encode([...fields, others, cause]);
  return encode(others === undefined ? fields : [...fields, others]);
}

/** Returns the work that is prepared and undecided, without a term. @throws `format_too_new`. */
export function readPreparedWork(read: ReadRow): PreparedWork[] {
  const header = read(headerRow);
  if (header === undefined) return [];
  const [version, slots] = decode(header) as number[];
  checkFormat("prepared sessions", "a shard", version);
  const values = Array.from({ length: slots }, (_, slot) => read(slotRow(slot)));
  const stored = values.filter((it) => it !== undefined).map(decodeWork);
  return stored.filter((it) => it.others === undefined);
}

/** Decodes the row of a slot. */
export function decodeWork(value: Uint8Array): PreparedWork {
  const [id, xid, coordinator, keys, stored, notices, others, cause] = decode(value) as StoredWork;
  const rows = stored.map(([key, value, due]) => ({ key, value: value ?? undefined, due }));
  return { id, xid, coordinator, keys, rows, notices: notices.map(noticeFromTuple), others, cause };
}

function header(slots: number, commits: number): Row {
  const value = encode([formatVersions["prepared sessions"], slots, commits]);
  return { key: headerRow, value, due: 0 };
}

function noticeToTuple({ key, lastEvent, events, deleted }: Notice): StoredNotice {
  return [key, lastEvent, events, deleted];
}

function noticeFromTuple([key, lastEvent, events, deleted]: StoredNotice): Notice {
  return { key, lastEvent, events, deleted };
}
