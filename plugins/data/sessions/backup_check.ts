/**
 * Tests new code against a backup before a deploy. Each stored state is migrated and parsed as a
 * host would do it, and the failures, lost fields and repeated unique values are reported.
 */
import {
  type BackupSource,
  type Host,
  invalidOption,
  isSessionType,
  type SessionCode,
  type SessionFinding,
  textOf,
} from "../../../core/mod.ts";
import type { Block } from "../../shared/backup/blocks.ts";
import { backupFileOf, blockReader } from "../../shared/backup/source.ts";
import { type AnyHandlers, SessionType } from "./handlers/session_type.ts";
import { RepeatedValues } from "./indexes/repeated_values.ts";
import { stateIndexing } from "./indexes/state_indexing.ts";
import type { KeyedState } from "./requests/states.ts";
import { LostFields } from "./schema/lost_fields.ts";
import { upToDateState } from "./schema/validation.ts";

/** The most unique values that one pass over the file keeps in memory. More take further passes. */
const passValues = 500_000;

/** Looks at all sessions during one pass over the file. */
interface StateCheck {
  add(type: SessionType, stored: KeyedState, upToDate: Uint8Array): unknown;
  findings(): Iterable<SessionFinding>;
  /** The check for one more pass, if it needs one. */
  readonly next?: StateCheck | undefined;
}

/** See `checkSessions`. */
export async function* checkStates(
  host: Host,
  backup: BackupSource,
  code: readonly SessionCode[],
  maxValues: number = passValues,
): AsyncGenerator<SessionFinding> {
  const types = typesOf(host, code);
  const read = blockReader(host, backupFileOf(host, "checkSessions", backup));
  let checks: StateCheck[] = [
    new RepeatedValues(0, maxValues),
    ...types.map(lostFieldsOf),
  ];
  for (let pass = 0; checks.length > 0; pass++) {
    for await (const { type, stored } of sessionsOf(read(), types)) {
      const result = await upToDateState(type, stored).catch(textOf);
      if (typeof result !== "string") {
        for (const check of checks) await check.add(type, stored, result);
      } else if (pass === 0) {
        const { key, stateVersion } = stored;
        yield { type: type.name, key, stateVersion, outcome: "fails", sessions: 1, reason: result };
      }
    }
    for (const check of checks) yield* check.findings();
    checks = checks.flatMap((it) => it.next ?? []);
  }
}

function lostFieldsOf(checkedType: SessionType): StateCheck {
  const fields = new LostFields(checkedType);
  return {
    add: (type, stored, upToDate) => type === checkedType && fields.add(stored, upToDate),
    findings: () => fields.findings(),
  };
}

async function* sessionsOf(
  blocks: AsyncIterable<Block>,
  types: readonly SessionType[],
): AsyncGenerator<{ type: SessionType; stored: KeyedState }> {
  for await (const block of blocks) {
    if (block.kind !== "sessions") continue;
    const type = types.find((it) => it.name === block.type);
    if (type === undefined) continue;
    for (const [key, stateVersion, state] of block.sessions) {
      yield { type, stored: { key, stateVersion, state } };
    }
  }
}

function typesOf(host: Host, code: readonly SessionCode[]): SessionType[] {
  const isPair = (it: unknown): boolean => Array.isArray(it) && isSessionType(Object(it[0]));
  if (!Array.isArray(code) || code.length === 0 || !code.every(isPair)) {
    throw invalidOption("checkSessions", "the code must be a list of [definition, handlers] pairs");
  }
  const dependencies = { host, indexing: stateIndexing };
  return code.map(([definition, handlers]: SessionCode, at) => {
    if (code.findIndex(([it]) => it.name === definition.name) < at) {
      throw invalidOption("checkSessions", `"${definition.name}" is listed twice`);
    }
    // No session is created or called, so the other handlers may be missing.
    const used = { create: () => {}, migrate: handlers?.migrate?.bind?.(handlers) } as AnyHandlers;
    return new SessionType({ ...definition, methods: {} }, used, dependencies);
  });
}
