/** Converts stored states in memory with this host's code. */
import { inCleanContext, raceTimeout, textOf } from "../../../../core/mod.ts";
import type { SessionType, StateConverter } from "../handlers/session_type.ts";
import type { ConvertedState, ConvertInput } from "../requests/states.ts";
import { checkHere } from "./local_check.ts";

/** How long `migrate` has for one state, in ms. */
const migrateMs = 10_000;

/** The shorter limit for a state whose last conversion has failed, because queries are waiting. */
const retryMs = 100;

/** Converts states with this host's code. Returns null if `input` asks for other code. */
export async function convertHere(
  type: SessionType,
  input: ConvertInput,
): Promise<ConvertedState[] | null> {
  const { stateVersion, code = type.migrateHash, states } = input;
  const convert = converterOf(type, input);
  if (type.stateVersion !== stateVersion || type.migrateHash !== code || !convert) return null;
  const results: ConvertedState[] = states.map(() => "migrate did not return in time");
  const all = states.map(async (it, at) => {
    results[at] = await convert(it).catch(textOf);
  });
  const trusted = all.filter((_, at) => !states[at].hasFailed);
  await Promise.all([
    raceTimeout(type.host, migrateMs, Promise.all(trusted), () => []),
    raceTimeout(type.host, retryMs, Promise.all(all), () => []),
  ]);
  return [...results];
}

function converterOf(type: SessionType, input: ConvertInput): StateConverter | undefined {
  if (input.isSupplied) {
    return (given) => checkHere(type, given.key, given, true, given.basis !== undefined);
  }
  if (input.index !== undefined) return type.indexing?.converter(type, input);
  return async (stored) => {
    if (stored.stateVersion >= type.stateVersion) return { state: stored.state };
    const { state } = await inCleanContext(() => type.migrate(stored.key, stored));
    return { state };
  };
}
