/**
 * The internal service through which Raft members serve all nodes.
 *
 * Writes and reads go to the leader, and other members redirect to it. Any member streams changes
 * from its own history, so watches need not load the leader. A watcher names the revision that it
 * has, and gets either all later changes or the error `forgotten`.
 */
import {
  type CommandOutcome,
  coordinationLimits,
  type CoordinationOrigin,
  nameFault,
  RangeIndex,
  restoreFloor,
  type TableChange,
  type TableRange,
} from "@mycnet/protocols/coordination";
import { isNodeId } from "@mycnet/protocols/identity";
import type { RaftMember } from "@mycnet/protocols/raft";
import { z } from "zod";
import { defineService, hasTrait, type TableView } from "../../../../core/mod.ts";

/** The highest floor of revisions. It leaves room for them to stay safe integers. */
const maxFloor = restoreFloor(Infinity);

const id = z.int().min(1);
const isName = (it: unknown) => nameFault(it, "name") === undefined;
const name = z.string().min(1).max(coordinationLimits.nameLength);
const [minTtlMs, maxTtlMs] = coordinationLimits.ttlMs;

/** The most keys that one call reads. */
export const maxReads = 1024;

/** The most tables that one stream watches. */
export const maxFollowed = 4096;

/** The most key and prefix ranges that one stream filters by. */
export const maxRanges = 1024;

const range = z.object({ key: z.string().optional(), prefix: z.string().optional() });
const query = range.extend({
  order: z.enum(["created", "key"]).optional(),
  after: z.string().optional(),
  limit: z.int().min(1).optional(),
});

/** The backoff of clients while there is no leader. */
export const pauses = { initial: 20, cap: 500, least: 0.5 };

/** Whether a call failed for a transient reason, and may be retried. */
export function isTransient(error: unknown): boolean {
  return hasTrait(
    error,
    "silent",
    "nodeFailure",
    "cancelled",
    "closed",
    "unhandled",
    "not_found",
    "unknown_peer",
  );
}

/** A schema for a list of pairs. A Zod schema for each pair would cost as much as serving it. */
function pairs<A, B>(most: number, isValid: (a: unknown, b: unknown) => boolean) {
  const isPair = (it: unknown) => Array.isArray(it) && it.length === 2 && isValid(it[0], it[1]);
  return z.custom<[A, B][]>(
    (it) => Array.isArray(it) && it.length >= 1 && it.length <= most && it.every(isPair),
    `must be 1 to ${most} well-formed pairs`,
  );
}

/** The outcome of a commit. In the common case that its conditions held, only the revision. */
export type ShortOutcome = ExplainedOutcome | number;
/** An outcome with the policy's reason, if that has refused the commit. */
export type ExplainedOutcome = CommandOutcome & { readonly reason?: string | undefined };
/** A {@linkcode TableEntry} without the table and key, which the caller knows. */
export type ShortEntry = readonly [
  valueBytes: number,
  created: number,
  revision: number,
  session: number,
];

/** The status of a Raft group, as one member sees it. */
export interface GroupStatus extends CoordinationOrigin {
  /** The leader's node id. */
  readonly leader: string | undefined;
  /** The current term. */
  readonly term: number;
  /** The voters and learners. Only the leader knows which have caught up. */
  readonly members: readonly (RaftMember & { readonly isCaughtUp: boolean })[];
}

/** The newest revision that a client has seen, and the id of the group that committed it. */
export interface SeenRevision {
  readonly group: string;
  readonly revision: number;
}

/** A leader that lacks this revision treats the caller's session as ended. */
const seen = z.object({ group: z.string().max(100), revision: z.int().min(0) }).optional();

/** The leader that has answered a read. */
export interface ReadSource {
  readonly group: string;
  /** Identifies one start of the leader's member. */
  readonly run: string;
}

/** The answer to a read of keys. */
export interface ReadAnswer {
  readonly revision: number;
  readonly found: (ShortEntry | null)[];
  readonly values: Uint8Array;
  readonly source: ReadSource;
}

/** An item of a change stream. Those that mark progress name the group. */
export interface StreamedChange extends TableChange {
  readonly group?: string;
}

/** The service that Raft members offer. */
export const coordinationService = defineService("mycnet.coordination", {
  version: 4,
  errors: {
    /** This member is not the leader. Retry on the leader. */
    not_leading: z.object({ leader: z.string().optional() }),
    /** This member's history does not reach back to the requested revision. */
    forgotten: z.object({}),
  },
  methods: {
    /** Opens a session and returns its id. */
    open: {
      input: z.object({ ttlMs: z.number().min(minTtlMs).max(maxTtlMs) }),
      output: z.number(),
      idempotent: true,
    },
    /** Renews a session. Returns false if it has ended. */
    renew: { input: z.object({ session: id, seen }), output: z.boolean(), idempotent: true },
    /** Ends a session. */
    close: { input: z.object({ session: id }), output: z.null(), idempotent: true },
    /**
     * Commits transactions. Each pair is a sequence number within the session and a packed
     * transaction.
     */
    commit: {
      input: z.object({
        session: id,
        answered: id,
        seen,
        commits: pairs<number, unknown>(
          coordinationLimits.unanswered,
          (sequence) => Number.isSafeInteger(sequence) && sequence as number >= 1,
        ),
      }),
      output: z.custom<ShortOutcome[]>(Array.isArray),
      idempotent: true,
    },
    /** Reads [table, key] pairs in order, as many as fit a message. The values are concatenated. */
    read: {
      input: pairs<string, string>(maxReads, (table, key) => isName(table) && isName(key)),
      output: z.custom<ReadAnswer>(),
      idempotent: true,
    },
    /**
     * Streams a table in pieces of one revision, since it may be larger than a message.
     * With `prefixes`, it streams all tables that start with one, after an empty piece `isPinned`.
     */
    list: {
      input: z.object({
        table: name,
        query: query.optional(),
        prefixes: z.array(name).max(16).optional(),
      }),
      stream: z.custom<TableView & { isPinned?: true; source: ReadSource }>(),
      idempotent: true,
    },
    /**
     * Streams the changes after a revision. An empty change marks catching up, and later progress.
     */
    changes: {
      input: z.object({
        tables: z.array(name).max(maxFollowed),
        after: z.int().min(0),
        /** Tables that are not named here are followed whole. */
        ranges: z.array(range.extend({ table: name })).max(maxRanges).optional(),
      }),
      stream: z.custom<StreamedChange>(),
    },
    /** Returns the group's status. */
    status: { input: z.object({}), output: z.custom<GroupStatus>(), idempotent: true },
    /** Asks to add a full node's member. Returns true if it is, or will be, in the group. */
    join: {
      input: z.object({
        member: id,
        node: z.string().refine(isNodeId),
        /** The group whose state the member has, if any. Another group declines it. */
        group: z.string().max(100).optional(),
      }),
      output: z.boolean(),
      idempotent: true,
    },
    /** Has later revisions continue above a number. */
    raise: {
      input: z.object({ floor: id.max(maxFloor) }),
      output: z.null(),
      idempotent: true,
    },
  },
});

/** A range that names its table. */
export interface NamedRange extends TableRange {
  readonly table: string;
}

/** Indexes ranges by table. */
export function indexRanges(ranges: readonly NamedRange[]): Map<string, RangeIndex<null>> {
  const indexes = new Map<string, RangeIndex<null>>();
  for (const it of ranges) {
    if (!indexes.has(it.table)) indexes.set(it.table, new RangeIndex());
    indexes.get(it.table)!.add(it, null);
  }
  return indexes;
}
