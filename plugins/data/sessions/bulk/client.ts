/**
 * A program's bulk operations: `updateMany`, `deleteMany` and `importMany`.
 *
 * Each one reads or takes a page of sessions, computes the new states in this process, and has a
 * `BulkWriter` send them to their shards. A session that fails does not stop the others.
 */
import {
  type Host,
  invalidOption,
  isTable,
  MycnetError,
  option,
  parseDuration,
  type SessionBulk,
  type SessionBulkOptions,
  type SessionBulkReport,
  type SessionDefinition,
  type SessionSelection,
  textOf,
  validateStrictly,
} from "../../../../core/mod.ts";
import { maskOf } from "../../../shared/records/field_mask.ts";
import { keyPart } from "../../../shared/shards/paging.ts";
import { wholeEntryOf } from "../requests/listing.ts";
import { inVersion } from "../requests/state_conversion.ts";
import type { SessionShards } from "../requests/states.ts";
import { defaultTimeoutMs } from "../../shards/requests/client.ts";
import type { ListedSession } from "../../shards/requests/requests.ts";
import type { OpenShards } from "../../shards/requests/type_shards.ts";
import { type BulkChange, changePage } from "./changes.ts";
import { DryImport } from "./dry_import.ts";
import type { BulkOperation, BulkShards, SessionWrite } from "./requests.ts";
import { BulkTally } from "./tally.ts";
import {
  type IndexFilter,
  noIndexes,
  pagesToDelete,
  selectedPages,
  type Selection,
} from "./selection.ts";
import { checkedWrite, planUpdate } from "./update.ts";
import { BulkWriter, type PlannedWrite } from "./writer.ts";

/** An import is sent in rounds, each of which ends at either limit. That bounds its memory. */
const roundSessions = 4096;
const roundBytes = 4 * 1024 * 1024;
const noImportRules = { unknownFields: undefined, mask: undefined };

const rules = {
  timeout: option.duration,
  signal: option.signal,
  dryRun: option.boolean,
  onProgress: option.function,
};
const selectionRules = { prefix: keyPart, index: option.string, where: option.object };

/** The dependencies of bulk operations. */
export interface BulkDependencies {
  readonly host: Host;
  readonly open: OpenShards<BulkShards>;
  /** Returns the filter for conditions on a declared index. @throws `invalid_argument`. */
  readonly filterOf?: (
    definition: SessionDefinition,
    index: string,
    conditions: object,
  ) => IndexFilter;
}

/** An operation in progress. */
interface Run extends Pick<BulkChange, "writer" | "tally" | "decode"> {
  readonly shards: BulkShards;
  showProgress(): void;
}

/** Returns the bulk operations of a type. */
export function bulkOf(dependencies: BulkDependencies, definition: SessionDefinition): SessionBulk {
  return {
    updateMany(given, update, options = {}) {
      validateStrictly<SessionBulkOptions>("updateMany", options, rules);
      if (typeof update !== "function") {
        throw invalidOption("updateMany", "the second argument must be a function");
      }
      const selection = selectionOf(dependencies, "updateMany", definition, given);
      const plan: BulkChange["plan"] = (key, state) => planUpdate(definition, update, key, state);
      return runOperation(
        dependencies,
        definition,
        "update",
        options,
        (it) => updateAll(it, selection, plan),
      );
    },
    deleteMany(given, options = {}) {
      validateStrictly("deleteMany", options, { ...rules, eraseHistory: option.boolean });
      const selection = selectionOf(dependencies, "deleteMany", definition, given);
      return runOperation(dependencies, definition, "delete", options, async (run) => {
        const pages = pagesToDelete(run, selection, options.eraseHistory ?? false);
        for await (const { sessions } of pages) {
          await changePage({ ...run, selection, plan: (key) => ({ key }) }, sessions);
          run.showProgress();
        }
      });
    },
    importMany(sessions, options = {}) {
      validateStrictly("importMany", options, { ...rules, overwrite: option.boolean });
      const isIterable = Symbol.iterator in Object(sessions) ||
        Symbol.asyncIterator in Object(sessions);
      if (!isIterable) throw invalidOption("importMany", "expected an iterable of { key, state }");
      return runOperation(
        dependencies,
        definition,
        "import",
        options,
        (it) => importAll(it, roundsOf(sessions, definition), options),
      );
    },
  };
}

function selectionOf(
  { filterOf }: BulkDependencies,
  method: string,
  definition: SessionDefinition,
  given: SessionSelection,
): Selection {
  validateStrictly<{ prefix?: unknown; index?: unknown; where?: unknown }>(
    method,
    given,
    selectionRules,
  );
  const { prefix, index, where } = given ?? {};
  if (index !== undefined) {
    if (filterOf === undefined) throw noIndexes();
    // A query ignores an undefined condition. Here, an unset variable would select too many
    // sessions.
    for (const [name, condition] of Object.entries(where ?? {})) {
      if (condition === undefined || Object.values(Object(condition)).includes(undefined)) {
        throw invalidOption(method, `the condition "${name}" has an undefined value`);
      }
    }
    return { prefix: prefix ?? "", index: filterOf(definition, index, where ?? {}) };
  }
  if (prefix !== undefined && where === undefined) return { prefix };
  throw invalidOption(
    method,
    'select by { prefix } or { index, where }; the prefix "" selects all',
  );
}

async function runOperation(
  { host, open }: BulkDependencies,
  definition: SessionDefinition,
  name: BulkOperation["name"],
  options: SessionBulkOptions & Pick<BulkOperation, "eraseHistory">,
  work: (run: Run) => Promise<void>,
): Promise<SessionBulkReport> {
  const { signal, dryRun = false, eraseHistory, onProgress } = options;
  const timeoutMs = parseDuration(options.timeout ?? defaultTimeoutMs);
  const shards = await open(definition.name, { signal, timeoutMs });
  const id = host.id();
  const tally = new BulkTally();
  const importRules = name === "import" ? importRulesOf(definition) : noImportRules;
  const operation = { id, name, dryRun, eraseHistory, ...importRules };
  const label = `the ${name} ${id} of ${definition.name}`;
  await work({
    shards,
    tally,
    writer: new BulkWriter(shards, operation, id, timeoutMs),
    decode: (sessions) => decodeEach(shards, definition, sessions),
    showProgress: () => onProgress?.(tally.report(id)),
  }).catch((cause) => {
    throw stoppedError(label, tally.report(id), cause);
  });
  const report = tally.report(id);
  if (report.failed > 0 && !dryRun) throw failedSessionsError(label, report);
  return report;
}

/**
 * An import reports the fields that the schema does not know. For a table, `mask` tells the hosts
 * which fields this program declares.
 */
function importRulesOf(definition: SessionDefinition) {
  const mask = isTable(definition) ? maskOf(definition.session.state, "input") : undefined;
  return { unknownFields: "report", mask } as const;
}

function stoppedError(label: string, details: SessionBulkReport, cause: unknown): MycnetError {
  const message = `${label} stopped after at least ${details.changed} sessions: ${textOf(cause)}`;
  const { code, remedy } = cause instanceof MycnetError
    ? cause
    : { code: "aborted" as const, remedy: undefined };
  return new MycnetError(code, message, { cause, remedy, details });
}

function failedSessionsError(label: string, report: SessionBulkReport): MycnetError {
  const [{ key, reason }] = report.failures;
  const message = `${label} changed ${report.changed} sessions, but ${report.failed} failed, ` +
    `such as ${JSON.stringify(key)}: ${reason}`;
  const remedy = "Those are unchanged, and the error's details.failures lists them.";
  return new MycnetError("conflict", message, { remedy, details: report });
}

async function updateAll(run: Run, selection: Selection, plan: BulkChange["plan"]): Promise<void> {
  // An update may move a session to a later page of an ordered index. It must not be updated twice.
  const seen = selection.index?.isOrdered ? new Set<string>() : undefined;
  for await (const page of selectedPages(run.shards, selection, "stored")) {
    const sessions = page.sessions.filter(([key]) => !seen?.has(key));
    for (const [key] of sessions) seen?.add(key);
    await changePage({ ...run, selection, plan }, sessions);
    run.showProgress();
  }
}

async function importAll(
  run: Run,
  rounds: AsyncIterable<PlannedWrite[]>,
  { dryRun, overwrite = false }: SessionBulkOptions & { readonly overwrite?: boolean | undefined },
): Promise<void> {
  const dryImport = new DryImport(overwrite);
  for await (const writes of rounds) {
    const outcomes = await run.writer.create(writes, overwrite, run.tally);
    for (const [at, outcome] of outcomes.entries()) {
      const { key, state }: SessionWrite = writes[at];
      // An outcome is a word, or an object with the reason why the write was refused.
      const isAccepted = typeof outcome === "string";
      run.tally.add(key, dryRun && isAccepted ? dryImport.add(key, state!, outcome) : outcome);
    }
    run.showProgress();
  }
}

/** Implements `DecodeStates`. A state that cannot be migrated throws only when it is read. */
async function decodeEach(
  hosts: SessionShards,
  definition: SessionDefinition,
  sessions: readonly ListedSession[],
): Promise<(() => unknown)[]> {
  const errors = new Map<string, Error>();
  const { stateVersion = 1 } = definition.session;
  const converted = await inVersion(
    hosts,
    stateVersion,
    sessions,
    (key, error) => errors.set(key, error),
  );
  return converted.map((session) => () => {
    const [key] = session;
    if (errors.has(key)) throw errors.get(key);
    return wholeEntryOf(definition, session).state;
  });
}

/** Checks the sessions of an import, and yields them in rounds. An invalid one gets a `reason`. */
async function* roundsOf(
  sessions: Parameters<SessionBulk["importMany"]>[0],
  definition: SessionDefinition,
): AsyncGenerator<PlannedWrite[]> {
  let writes: PlannedWrite[] = [];
  let bytes = 0;
  for await (const { key, state: given } of sessions) {
    try {
      const write = await checkedWrite(definition, key, given);
      writes.push(write);
      if (!("reason" in write)) bytes += write.state!.length;
    } catch (error) {
      writes.push({ key, reason: textOf(error) });
    }
    if (writes.length < roundSessions && bytes < roundBytes) continue;
    yield writes;
    writes = [];
    bytes = 0;
  }
  if (writes.length > 0) yield writes;
}
