/** Removes the wrappers of MongoDB's Extended JSON, as `mongoexport` writes it. */
import { isPlain } from "../../../core/mod.ts";
import { readNumber } from "./import_scalars.ts";
import type { Shape } from "./import_shapes.ts";

const numberWrappers = ["$numberInt", "$numberLong", "$numberDouble", "$numberDecimal"];
const textWrappers = ["$oid", "$uuid", ...numberWrappers];

/** Returns the text in a wrapper such as `{"$oid": "…"}`; undefined for any other value. */
export function wrappedText(json: unknown): string | undefined {
  if (!isPlain(json)) return undefined;
  const [name, other] = Object.keys(json);
  const text = json[name];
  return other === undefined && textWrappers.includes(name) && typeof text === "string"
    ? text
    : undefined;
}

/** Returns the id in a cell `ObjectId(…)` of `mongoexport --type csv`, or any other cell as it is. */
export function withoutObjectId(cell: string): string {
  return /^ObjectI[dD]\("?([\da-f]{24})"?\)$/.exec(cell)?.[1] ?? cell;
}

/**
 * Turns ids and numbers into text, which is read exactly later, and dates and bytes into an import's
 * own wrappers. Where the schema takes an object, ids, numbers and bytes stay. It changes `json`.
 */
export function fromExtendedJson(json: unknown, shape: Shape): unknown {
  if (Array.isArray(json)) return json.map((it, at) => fromExtendedJson(it, shape.item(at)));
  if (!isPlain(json)) return json;
  const names = Object.keys(json);
  const wrapper = names.length === 1 ? names[0] : undefined;
  if (wrapper === "$date") {
    const ms = wrappedText(json.$date);
    const $date = ms === undefined ? json.$date : new Date(Number(ms)).toJSON();
    return shape.allows("string") && !shape.allows("date", "object") ? $date : { $date };
  }
  if (wrapper !== undefined && !shape.allows("object")) {
    if (wrapper === "$binary") return { $bytes: Object(json.$binary).base64 };
    const text = wrappedText(json);
    const isNumberOrText = shape.allows("string") && shape.allows("number", "integer");
    if (text !== undefined && isNumberOrText && numberWrappers.includes(wrapper)) {
      return readNumber(text, { isInJson: true }) ?? text;
    }
    if (text !== undefined) return text;
  }
  for (const name of names) json[name] = fromExtendedJson(json[name], shape.field(name));
  return json;
}
