/** Checks the `indexes` of a session definition, because `deno run` checks no types. */
import type { AnySchema } from "../contracts/services.ts";
import { type IndexDefinition, indexLimits } from "../contracts/session_indexes.ts";
import type { SessionDefinition } from "../contracts/sessions.ts";
import { didYouMean } from "../kernel/nearest.ts";
import { invalidOption, option, type OptionRules, validateStrictly } from "./options.ts";
import { followPath } from "./schema_fields.ts";

const namePattern = /^[A-Za-z][\w-]{0,63}$/;
const maxPathLength = 200;

const indexRules: OptionRules<IndexDefinition> = {
  on: {
    expected: `an array of up to ${indexLimits.fields} fields, such as ["owner", "address.city"]`,
    accepts: (it) => Array.isArray(it) && it.length <= indexLimits.fields && it.every(isPath),
  },
  orderBy: { expected: 'one field, such as "createdAt"', accepts: isPath },
  unique: option.boolean,
  plaintextOrder: option.boolean,
  unchangedSince: option.count,
};

/** @throws `invalid_argument`, naming the index and what is wrong with it. */
export function checkIndexes(
  type: string,
  { state, stateVersion = 1, durability, indexes = {} }: SessionDefinition["session"],
): void {
  const count = Object.keys(indexes).length;
  if (count > indexLimits.indexes) {
    throw invalidOption(type, `it has ${count} indexes; the limit is ${indexLimits.indexes}`);
  }
  for (const [name, index] of Object.entries(indexes)) {
    const place = `${type}: the index "${name}"`;
    if (!namePattern.test(name)) {
      throw invalidOption(
        place,
        "a name has up to 64 letters, digits, _ and -, and a letter first",
      );
    }
    validateStrictly(place, index, indexRules);
    if ((index.unchangedSince ?? 1) > stateVersion) {
      throw invalidOption(
        place,
        `"unchangedSince" must be at most the stateVersion, ${stateVersion}`,
      );
    }
    const problem = shapeProblem(index, durability === "memory") ?? fieldProblem(index, state);
    if (problem !== undefined) throw invalidOption(place, problem);
  }
}

function isPath(path: unknown): boolean {
  return typeof path === "string" && path.length <= maxPathLength && !path.split(".").includes("");
}

function shapeProblem(
  { on, orderBy, unique }: IndexDefinition,
  isInMemory: boolean,
): string | undefined {
  if (on === undefined) return '"on" is missing; it may be empty if there is an "orderBy"';
  const fields = orderBy === undefined ? on : [...on, orderBy];
  if (fields.length === 0) return 'it needs a field in "on", or an "orderBy"';
  if (new Set(fields).size < fields.length) return "it names a field twice";
  if (unique && orderBy !== undefined) return 'a unique index cannot have an "orderBy"';
  if (unique && isInMemory) return 'a unique index needs durability "disk"';
}

function fieldProblem(
  { on, orderBy, unique }: IndexDefinition,
  state: AnySchema,
): string | undefined {
  for (const field of orderBy === undefined ? on : [...on, orderBy]) {
    const steps = followPath(state, "output", field);
    const missing = steps.find((it) => it.schemas.length === 0);
    if (missing !== undefined) {
      return `the state has no field "${field}"${didYouMean(missing.name, missing.siblings)}`;
    }
    if (steps.at(-1)!.schemas.every((it) => it.type === "object")) {
      return `"${field}" is an object; name one of its fields`;
    }
    const isInArray = steps.some((it) => it.isArray);
    if (isInArray && unique) return `"${field}" is in an array, which cannot be unique`;
    if (isInArray && field === orderBy) return `"${field}" is in an array, which has no order`;
  }
}
