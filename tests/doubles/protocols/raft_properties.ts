/**
 * Checks Raft's safety properties in tests (dissertation, figure 3.2). Each method records an
 * event, and throws an error that names the violated property:
 *
 * - Election safety: a term has at most one leader.
 * - Leader append-only: a leader never replaces its own entries.
 * - Log matching: an index and a term identify one entry and its predecessor.
 * - Leader completeness: a leader has every entry committed in earlier terms.
 * - State machine safety: all members apply the same entry at each index.
 * - Linearizable reads: a read sees everything committed before it was requested.
 *
 * Not exported by the package.
 */
import type { RaftEntry } from "../../../protocols/raft/entry.ts";
import type { State, TestMember } from "./raft.ts";
import type { RaftWrite, ReadOutcome } from "../../../protocols/raft/types.ts";

/** A member's log, reconstructed from its writes. */
interface Log {
  start: number;
  startTerm: number;
  entries: RaftEntry[];
}

/** Checks the safety properties of one group. */
export class SafetyChecker {
  readonly #leaders = new Map<number, number>();
  /** By index and term. */
  readonly #entries = new Map<string, { readonly entry: RaftEntry; readonly termBefore: number }>();
  /** By index: each committed entry's term, the state after it, and a term by which it was committed. */
  readonly #committed: {
    readonly term: number;
    readonly state: State;
    readonly knownIn: number;
  }[] = [{ term: 0, state: { index: 0, count: 0, sum: 0 }, knownIn: 0 }];
  readonly #logs = new Map<number, Log>();
  /** By member and ticket: the commit index when the read was requested. */
  readonly #reads = new Map<string, number>();

  /** How many entries are known to be committed. */
  get committed(): number {
    return this.#committed.length - 1;
  }

  /** The term of an entry in a member's log; undefined if it is not there. */
  termAt(id: number, index: number): number | undefined {
    const { start, startTerm, entries } = this.#logs.get(id)!;
    return index === start ? startTerm : entries[index - start - 1]?.term;
  }

  /** Records that a member started from its disk. */
  started({ id, disk, machine }: TestMember): void {
    const { index: start, term: startTerm } = disk.snapshot;
    // Entries that the snapshot replaced may remain after a crash.
    const isStale = machine!.last.index === start;
    const entries = isStale ? [] : disk.entries.filter(({ index }) => index > start);
    this.#logs.set(id, { start, startTerm, entries });
    for (const key of this.#reads.keys()) if (key.startsWith(`${id}:`)) this.#reads.delete(key);
  }

  /** Records a member's write. */
  wrote({ id, machine }: TestMember, { snapshot, entries }: RaftWrite): void {
    const log = this.#logs.get(id)!;
    if (snapshot !== undefined) {
      Object.assign(log, { start: snapshot.index, startTerm: snapshot.term, entries: [] });
    }
    const [first] = entries;
    if (first === undefined) return;
    const count = first.index - log.start - 1;
    if (count < log.entries.length && machine!.role === "leader") {
      fail("leader append-only", `${id} replaces entry ${first.index}`);
    }
    log.entries.length = count;
    for (const entry of entries) {
      const termBefore = log.entries.at(-1)?.term ?? log.startTerm;
      const key = `${entry.index}:${entry.term}`;
      const known = this.#entries.get(key);
      if (known === undefined) this.#entries.set(key, { entry, termBefore });
      else if (known.termBefore !== termBefore || !isSame(known.entry, entry)) {
        fail("log matching", `there are two entries ${key}, one of them at ${id}`);
      }
      log.entries.push(entry);
    }
  }

  /** Records that a member applied an entry or restored a snapshot. */
  applied({ machine }: TestMember, state: State, entry?: RaftEntry): void {
    const known = this.#committed[state.index];
    const term = entry?.term ?? known?.term ?? 0;
    if (known === undefined) {
      if (state.index !== this.#committed.length) {
        fail("state machine safety", `entry ${state.index} is applied before earlier ones`);
      }
      this.#committed.push({ term, state, knownIn: machine!.term });
    } else if (known.term !== term || known.state.sum !== state.sum) {
      fail("state machine safety", `entry ${state.index} is two things`);
    }
  }

  /** Records a read request. */
  asked({ id }: TestMember, ticket: number): void {
    this.#reads.set(`${id}:${ticket}`, this.committed);
  }

  /** Records a read's outcome. */
  read({ id, state }: TestMember, { ticket, granted }: ReadOutcome): void {
    const key = `${id}:${ticket}`;
    const least = this.#reads.get(key);
    this.#reads.delete(key);
    if (!granted) return;
    if (least === undefined) fail("linearizable reads", `${key} was not asked`);
    if (state.index < least) {
      fail("linearizable reads", `${id} reads at ${state.index} what was at ${least} before`);
    }
  }

  /** Records that a member is the leader. Returns true the first time in a term. */
  leads({ id, machine }: TestMember): boolean {
    const { term } = machine!;
    const known = this.#leaders.get(term);
    if (known === id) return false;
    if (known !== undefined) fail("election safety", `${known} and ${id} lead term ${term}`);
    this.#leaders.set(term, id);
    const index = this.#committed.findLastIndex(({ knownIn }) => knownIn < term);
    const { start } = this.#logs.get(id)!;
    if (index > start && this.termAt(id, index) !== this.#committed[index]!.term) {
      fail("leader completeness", `${id} leads term ${term} without entry ${index}`);
    }
    return true;
  }
}

function fail(property: string, detail: string): never {
  throw new Error(`${property}: ${detail}`);
}

function isSame(a: RaftEntry, b: RaftEntry): boolean {
  return a.kind === b.kind && a.payload.length === b.payload.length &&
    a.payload.every((byte, at) => byte === b.payload[at]);
}
