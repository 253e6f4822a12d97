/** A member's handlers of the coordination service. */
import { joinBytes } from "@mycnet/protocols/bytes";
import {
  type CommandOutcome,
  type CommandRefusal,
  coordinationLimits,
  entrySize,
  isLockTable,
  RangeIndex,
  recoveryMark,
  type TableEntry,
  type TableQuery,
  type Transaction,
  transactionSize,
  unpackTransaction,
} from "@mycnet/protocols/coordination";
import type { Principal } from "@mycnet/protocols/identity";
import { defaultRaftConfig, type RaftMember } from "@mycnet/protocols/raft";
import {
  CallError,
  FairShareQuota,
  type Handlers,
  type Policy,
  removedMemoriesKey,
  type ServiceDefinition,
  serviceError,
  shardsTable,
  type TableView,
} from "../../../../core/mod.ts";
import { backupsTable } from "../../../shared/backup/records.ts";
import { guestsTable } from "../../../shared/coordination/guests_table.ts";
import { formatRecord } from "../../../shared/node/cluster_format.ts";
import { type ExpiryClock, getUnexpired, queryUnexpired } from "../expired_keys.ts";
import { type Member, NotLeading } from "./member.ts";
import {
  coordinationService,
  type GroupStatus,
  indexRanges,
  type ReadAnswer,
  type ReadSource,
  type SeenRevision,
  type ShortEntry,
  type ShortOutcome,
  type StreamedChange,
} from "./service.ts";
import { TableAccess } from "./table_access.ts";

/** How often the watcher of a quiet table is sent the current revision, in ms. */
const bookmarkMs = 10_000;

/** A piece of a table ends with the entry that makes it larger than this, in bytes. */
const pieceBytes = 256 * 1024;

/**
 * A change of more keys, as when a session ends, may not fit a message. Watchers then read the
 * table again.
 */
const maxChanged = 1024;

/** The most bytes of commits in one message. It exceeds the largest transaction. */
const batchBytes = 4 << 20;

/** A stream reports its revision after skipping this many changes outside its ranges. */
const maxSkipped = 256;

const short = (it: CommandOutcome): ShortOutcome => it.held ? it.revision : it;

/** The dependencies of {@linkcode coordinationHandlers}. */
export interface ServiceSetup {
  /** Returns this node's member, or undefined while it restarts. */
  readonly member: () => Member | undefined;
  /** Authorizes the use of stores and locks, and writes to the records of regions and shards. */
  readonly policy: Policy;
  readonly clock: ExpiryClock;
  /** Lets a node join, if it is needed. */
  readonly admit: (member: number, node: string) => boolean;
}

type MethodsOf<D> = D extends ServiceDefinition<infer M> ? M : never;

/** The handlers of {@linkcode coordinationService}. */
export function coordinationHandlers(
  { member: running, policy, clock, admit }: ServiceSetup,
): Handlers<ServiceDefinition<MethodsOf<typeof coordinationService>>> {
  /** Bytes of uncommitted writes, by writer. */
  const undecided = new FairShareQuota(defaultRaftConfig.maxUncommittedBytes);
  /**
   * Bytes of listings in flight, by reader. A listing retains its entries even if they are
   * overwritten.
   */
  const listed = new FairShareQuota(2 * coordinationLimits.stateBytes);
  /** Runs `work` on the member, and turns {@linkcode NotLeading} into a redirect. */
  const leading = async <T>(work: (member: Member) => T | Promise<T>): Promise<T> => {
    try {
      return await work(present());
    } catch (error) {
      if (!(error instanceof NotLeading)) throw error;
      throw serviceError(
        coordinationService,
        "not_leading",
        { leader: error.leader },
        error.message,
      );
    }
  };
  const present = (): Member => {
    const member = running();
    if (member === undefined) throw new CallError("unavailable", "this Raft member is starting");
    return member;
  };
  return {
    open: ({ ttlMs }, { caller }) =>
      leading(async (member) => {
        const [{ revision, refused }] = await member.propose([{
          kind: "open",
          owner: caller.id,
          ttlMs,
        }]);
        if (refused === undefined) return revision;
        throw new CallError("overloaded", "the Raft group has reached its session limit");
      }),
    renew: (input, { caller }) => leading((member) => renew(member, policy, caller, input)),
    close: ({ session }, { caller }) => leading((member) => close(member, caller, session)),
    commit: (input, { caller }) =>
      leading((member) => commit(member, undecided, policy, caller, input)),
    raise: ({ floor }, { caller }) => leading((member) => raise(member, caller, floor)),
    read: (keys, { caller }) =>
      leading((member) => read(member, clock, keys, TableAccess.of(policy, caller))),
    async *list({ table, query = {}, prefixes }, { caller }) {
      const { revision, entries, source } = await leading(async (member) => {
        await member.fresh();
        const access = TableAccess.of(policy, caller);
        const view = access === undefined
          ? viewOf(member, clock, table, query, prefixes)
          : limitedView(member, clock, access, table, query, prefixes);
        return { ...view, source: sourceOf(member) };
      });
      const bytes = entries.reduce((sum, it) => sum + entrySize(it), 0);
      if (!listed.take(caller.id, bytes)) {
        throw new CallError("overloaded", `"${caller.id}" has too much unread response data`);
      }
      try {
        if (prefixes !== undefined) yield { revision, entries: [], isPinned: true, source };
        for (const piece of pieces(entries)) yield { revision, entries: piece, source };
      } finally {
        listed.give(caller.id, bytes);
      }
    },
    changes: ({ tables, after, ranges = [] }, { signal, caller }) =>
      changes(present(), new Set(tables), indexRanges(ranges), after, signal, { policy, caller }),
    status: () => statusOf(present()),
    join: ({ member, node, group }, { caller }) =>
      leading((present) => {
        if (caller.type !== "sclerotia" || caller.id !== node) {
          throw new CallError(
            "permission_denied",
            "only a full node may join the Raft group, and only on its own behalf",
          );
        }
        if (present.raft.role !== "leader") throw new NotLeading(present.leader);
        return (!group || group === present.state.origin.group) && admit(member, node);
      }),
  };
}

function sourceOf({ state, run }: Member): ReadSource {
  return { group: state.origin.group, run };
}

/** Whether a member's state is older than a revision. Before a read barrier, it may only lag. */
function isBehind({ state }: Member, seen: SeenRevision | undefined): boolean {
  return seen?.group === state.origin.group && state.revision < seen.revision;
}

async function renew(
  member: Member,
  policy: Policy,
  caller: Principal,
  { session, seen }: { session: number; seen?: SeenRevision | undefined },
): Promise<boolean> {
  if (!mayRenew(member, policy, caller, session)) return false;
  return await member.renew(session, caller.id) && !isBehind(member, seen);
}

/** A session with a withdrawn lock is left to expire, so that its holder stops before the next starts. */
function mayRenew({ state }: Member, policy: Policy, caller: Principal, session: number): boolean {
  if (state.session(session)?.owner !== caller.id) return true;
  return TableAccess.of(policy, caller)?.mayKeep(state.boundTo(session)) ?? true;
}

async function close(member: Member, caller: Principal, session: number): Promise<null> {
  if (await member.owns(caller.id, session)) {
    await member.propose([{ kind: "close", sessions: [session] }]);
  }
  return null;
}

async function raise(member: Member, caller: Principal, floor: number): Promise<null> {
  if (caller.type !== "sclerotia") {
    throw new CallError("permission_denied", "only a full node may raise the revision");
  }
  await member.propose([{ kind: "raise", floor }]);
  return null;
}

function viewOf(
  { state }: Member,
  clock: ExpiryClock,
  table: string,
  query: TableQuery,
  prefixes: readonly string[] | undefined,
): TableView {
  const entries = prefixes === undefined
    ? queryUnexpired(state, clock, table, query)
    : [...state.tables].filter((name) => prefixes.some((it) => name.startsWith(it)))
      .flatMap((it) => state.list(it));
  return { revision: state.revision, entries };
}

/** Returns the part of a listing that a node may see. @throws if it may see no key of the table. */
function limitedView(
  member: Member,
  clock: ExpiryClock,
  access: TableAccess,
  table: string,
  query: TableQuery,
  prefixes: readonly string[] | undefined,
): TableView {
  const reason = access.checkRead(table, null);
  if (reason !== undefined) throw new CallError("permission_denied", reason);
  const unlimited = { ...query, limit: undefined };
  const { revision, entries } = viewOf(member, clock, table, unlimited, prefixes);
  return { revision, entries: entries.filter((it) => access.lists(it)).slice(0, query.limit) };
}

async function commit(
  member: Member,
  undecided: FairShareQuota,
  policy: Policy,
  caller: Principal,
  { session, answered, commits, seen }: {
    session: number;
    seen?: SeenRevision | undefined;
    answered: number;
    commits: [number, unknown][];
  },
): Promise<ShortOutcome[]> {
  const owner = caller.id;
  const commands = commits.map(([sequence, packed], i) => {
    const transaction = unpackTransaction(packed);
    if (transaction === undefined) {
      throw new CallError(
        "invalid_argument",
        `commits.${i}: the transaction is malformed or exceeds the limits`,
      );
    }
    return { kind: "commit" as const, session, sequence, answered, transaction };
  });
  const bytes = commands.reduce((sum, it) => sum + transactionSize(it.transaction), 0);
  if (bytes > batchBytes) {
    throw new CallError(
      "invalid_argument",
      `commits: ${bytes} bytes exceed the limit of ${batchBytes}`,
    );
  }
  const hasSession = () =>
    member.state.session(session)?.owner === owner && !isBehind(member, seen);
  // A new leader may have yet to apply the session, or what the caller has seen.
  if (!hasSession()) await member.fresh();
  if (hasSession()) {
    // A lagging member might refuse as `early` a write that the leader has committed.
    if (member.state.hasFormerHolders) await member.fresh();
    if (!undecided.take(owner, bytes)) {
      throw new CallError("overloaded", `"${owner}" has too many uncommitted writes`);
    }
    try {
      const access = TableAccess.of(policy, caller);
      const reasons = access &&
        commands.map((it) => access.checkCommit(it.transaction, member.state));
      const refusals = commands.map((it, i) =>
        reasons?.[i] ? "reserved" : refusal(member, policy, caller, it.transaction)
      );
      const allowed = commands.filter((_, i) => refusals[i] === undefined);
      const outcomes = allowed.length === 0 ? [] : await member.propose(allowed, bytes);
      const { revision } = member.state;
      let next = 0;
      return refusals.map((refused, i) => {
        if (refused === undefined) return short(outcomes[next++]);
        return { revision, held: false, refused, ...reasons?.[i] && { reason: reasons[i] } };
      });
    } finally {
      undecided.give(owner, bytes);
    }
  }
  const { revision } = member.state;
  return commands.map(() => ({ revision, held: false, refused: "no_session" }));
}

/** Returns the reason to refuse a transaction, if any. The rest of its batch is unaffected. */
function refusal(
  { state }: Member,
  policy: Policy,
  writer: Principal,
  transaction: Transaction,
): CommandRefusal | undefined {
  const { then, else: other = [] } = transaction;
  for (const { table, key, value } of other.length === 0 ? then : [...then, ...other]) {
    if (table === recoveryMark.table) return "reserved";
    const isOfOperators = table === formatRecord.table || table === backupsTable;
    if (isOfOperators && writer.type !== "sclerotia") return "reserved";
    const isOfSpores = table === "spores" || table.startsWith("election/spores.");
    if (isOfSpores && writer.type !== "sclerotia") return "reserved";
    if (table === "memory" || table === guestsTable) {
      const name = key === removedMemoriesKey && then[0]?.table === table ? then[0].key : key;
      if (policy.check(writer, "hold", name) !== undefined) return "reserved";
    }
    if (table === shardsTable) {
      const [name] = key.split("/");
      if (policy.check(writer, "host", name) !== undefined) return "reserved";
    }
    // Spore writers tell two histories apart themselves, and nodes need spores to find the new one.
    if (state.hasFormerHolders && value !== undefined && isLockTable(table) && !isOfSpores) {
      return "early";
    }
  }
  return undefined;
}

/** Reads up to the first key that the caller may not read. @throws if that is the first one. */
async function read(
  member: Member,
  clock: ExpiryClock,
  keys: readonly [table: string, key: string][],
  access: TableAccess | undefined,
): Promise<ReadAnswer> {
  await member.fresh();
  const { state } = member;
  const found: (ShortEntry | null)[] = [];
  const values: Uint8Array[] = [];
  let bytes = 0;
  for (const [table, key] of keys) {
    const reason = access?.checkRead(table, key);
    if (reason !== undefined && found.length > 0) break;
    if (reason !== undefined) throw new CallError("permission_denied", reason);
    const stored = getUnexpired(state, clock, table, key);
    const it = stored && access?.sees(stored) === false ? undefined : stored;
    found.push(it === undefined ? null : [it.value.length, it.created, it.revision, it.session]);
    if (it !== undefined) values.push(it.value);
    if ((bytes += it?.value.length ?? 0) >= pieceBytes) break;
  }
  return { revision: state.revision, found, values: joinBytes(values), source: sourceOf(member) };
}

/** Splits entries into lists that each fit a message. The last may be empty. */
function* pieces(entries: readonly TableEntry[]): Generator<TableEntry[], void, undefined> {
  let [piece, bytes]: [TableEntry[], number] = [[], 0];
  for (const entry of entries) {
    piece.push(entry);
    bytes += 1000 + entry.value.length;
    if (bytes < pieceBytes) continue;
    yield piece;
    [piece, bytes] = [[], 0];
  }
  yield piece;
}

async function* changes(
  member: Member,
  tables: ReadonlySet<string>,
  ranges: ReadonlyMap<string, RangeIndex<null>>,
  after: number,
  signal: AbortSignal,
  { policy, caller }: { readonly policy: Policy; readonly caller: Principal },
): AsyncGenerator<StreamedChange, void, undefined> {
  const access = TableAccess.of(policy, caller);
  const { revision: policyRevision } = policy;
  // The stream has all of a node's watches. They read their tables again, and the denied ones fail.
  const checkPolicy = (): void => {
    if (policy.revision === policyRevision) return;
    if (access ?? TableAccess.of(policy, caller)) {
      throw serviceError(coordinationService, "forgotten", {});
    }
  };
  const isWanted = (entry: StreamedChange["entries"][number]): boolean =>
    (ranges.get(entry.table)?.covers({ key: entry.key }) ?? true) && (access?.lists(entry) ?? true);
  using watcher = member.watch(tables, signal);
  let at = after;
  let told = after;
  let skipped = 0;
  /** The revision at which the stream has caught up. Infinity once that has been reported. */
  let present = member.state.revision;
  for (let isQuiet = false; !signal.aborted;) {
    if (member.isClosed) throw new CallError("unavailable", "this Raft member is stopping");
    if (member.isCutOff) {
      throw new CallError("unavailable", "this Raft member has no contact with a leader");
    }
    if (member.contradictedAt !== undefined) {
      throw new CallError("unavailable", "this Raft member's history differs from the leader's");
    }
    if (member.isStuck) {
      throw new CallError("unavailable", "this Raft member is waiting for its disk");
    }
    checkPolicy();
    const missed = member.history.after(at, tables);
    if (missed === undefined) throw serviceError(coordinationService, "forgotten", {});
    for (const { revision, entries: all } of missed.changes) {
      checkPolicy();
      const entries = all.filter(isWanted);
      if (entries.length > maxChanged) throw serviceError(coordinationService, "forgotten", {});
      if (entries.length === 0 && (present < Infinity || ++skipped < maxSkipped)) continue;
      [told, skipped] = [revision, 0];
      yield { revision, entries };
    }
    const hasMoved = missed.revision > at;
    at = missed.revision;
    if (at >= present || !hasMoved && (present < Infinity || isQuiet && at > told)) {
      [present, isQuiet] = [Infinity, false];
      told = at;
      yield { revision: at, entries: [], group: member.state.origin.group };
      continue; // The wait must start in the same turn as the last check.
    }
    if (hasMoved) continue; // More changes may have arrived while the consumer was reading.
    const waited = await watcher.changed(bookmarkMs);
    isQuiet = waited.isQuiet;
    at = Math.max(at, waited.unchanged); // Other tables may have filled all the history meanwhile.
  }
}

function statusOf({ leader, raft, state }: Member): GroupStatus {
  const caughtUp = new Set(raft.progress().filter((it) => it.isCaughtUp).map(({ id }) => id));
  return {
    ...state.origin,
    leader,
    term: raft.term,
    // After a restart, only a leader can tell which changes of members have committed.
    members: (leader === undefined ? raft.membership.members : reportedMembers(raft)).map((it) => ({
      ...it,
      isCaughtUp: caughtUp.has(it.id),
    })),
  };
}

/**
 * Returns the members to report. Until a change has committed, a quorum of the old voters is needed
 * too. So unless the group shrinks, the old voters are reported, and the new ones as learners.
 */
function reportedMembers(
  { membership, committedMembership }: Member["raft"],
): readonly RaftMember[] {
  const { members } = membership;
  const old = (committedMembership.previous ?? committedMembership.members).filter((it) =>
    it.votes
  );
  if (old.length === 0 || old.length > members.filter((it) => it.votes).length) return members;
  const others = members.filter(({ id }) => !old.some((it) => it.id === id));
  return [...old, ...others.map((it) => ({ ...it, votes: false }))];
}
