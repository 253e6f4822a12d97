/**
 * Converts stored states in memory with this host's code, for a reader or a primary that lacks it.
 *
 * The application's `migrate` may throw or hang. So each state has its own result, and one that is
 * late gets the text of an error.
 */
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
  const withFullTime = all.filter((_, at) => !states[at].hasFailed);
  await Promise.all([
    raceTimeout(type.host, migrateMs, Promise.all(withFullTime), () => []),
    raceTimeout(type.host, retryMs, Promise.all(all), () => []),
  ]);
  // A conversion that ends later must not change the answer.
  return [...results];
}

/** Returns the conversion for an operator's states, for an index, or for a plain read. */
function converterOf(type: SessionType, input: ConvertInput): StateConverter | undefined {
  if (input.isSupplied) {
    return async (given) =>
      await checkHere(type, given.key, given, true, given.basis !== undefined);
  }
  if (input.index !== undefined) return type.indexing?.converter(type, input);
  return async (stored) => {
    if (stored.stateVersion >= type.stateVersion) return { state: stored.state };
    const { state } = await inCleanContext(() => type.migrate(stored.key, stored));
    return { state };
  };
}
