/** Keeps the digits of long integers in JSON, until the schema says what they are. */
import { isPlain, parseJsonInput } from "../../../core/mod.ts";
import { parseJson } from "../../../plugins/shared/http/json_values.ts";
import type { Shape } from "./import_shapes.ts";

/** Parses JSON, with a bigint for each integer beyond 2^53. @throws {SyntaxError} */
export function parseExactly(text: string): unknown {
  if (!/\d{16}/.test(text)) return parseJson(text);
  return parseJsonInput(text, (_name, value, context) => {
    const source = context?.source ?? "";
    return !Number.isSafeInteger(value) && /^-?\d{1,1000}$/.test(source) ? BigInt(source) : value;
  });
}

/**
 * Makes a number of each such bigint that the schema does not take. It changes `json`.
 * @throws if that would lose digits.
 */
export function fitIntegers(json: unknown, shape: Shape): unknown {
  if (typeof json === "bigint") return shape.allows("bigint") ? json : numberOf(json);
  if (Array.isArray(json)) return json.map((it, at) => fitIntegers(it, shape.item(at)));
  if (!isPlain(json)) return json;
  for (const name of Object.keys(json)) json[name] = fitIntegers(json[name], shape.field(name));
  return json;
}

function numberOf(integer: bigint): number {
  const number = Number(integer);
  const isExact = String(number) === String(integer) ||
    (Number.isFinite(number) && BigInt(number) === integer);
  if (isExact) return number;
  throw new Error(`${integer} has more digits than a number holds; use a bigint field`);
}
