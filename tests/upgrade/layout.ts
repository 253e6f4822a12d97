/** Describes the formats of a state fixture's files, without the values that differ between runs. */
import { Buffer } from "node:buffer";
import { basename, join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { decode } from "@mycnet/protocols/codec";
import { decodeGroup } from "../../plugins/shared/journal/group.ts";
import { stateFiles } from "./state_fixtures.ts";

/** The first bytes of an encrypted record. */
const encryptedMark = Buffer.from("c14d5945", "hex");

/** Replaces values by their types, and lists by their distinct shapes. Versions stay. */
function shapeOf(value: unknown): unknown {
  if (value instanceof Uint8Array) return "bytes";
  if (Array.isArray(value)) return distinct(value.map(shapeOf));
  if (typeof value !== "object" || value === null) return typeof value;
  return Object.fromEntries(
    Object.entries(value).map(([key, it]) => [key, key === "version" ? it : shapeOf(it)]),
  );
}

function distinct(shapes: readonly unknown[]): unknown[] {
  return [...new Set(shapes.map((it) => JSON.stringify(it)))].sort().map((it) => JSON.parse(it));
}

/** The version and the schema of an SQLite file. */
export function databaseLayout(path: string): { version: unknown; schema: unknown[] } {
  using database = new DatabaseSync(path);
  return {
    version: database.prepare("PRAGMA user_version").get()!.user_version,
    schema: database.prepare("SELECT sql FROM sqlite_schema WHERE sql NOT NULL ORDER BY name").all()
      .map(({ sql }) => String(sql).replaceAll(/\s+/g, " ")),
  };
}

/** The magic, and the shape of the summary that ends a segment's first group. */
function journalLayout(bytes: Uint8Array): unknown {
  const group = decodeGroup(bytes, new DataView(bytes.buffer, bytes.byteOffset), 0);
  if (group === undefined) return undefined; // Reserved, and not yet written.
  const magic = new TextDecoder().decode(bytes.subarray(4, 8));
  return { magic, summary: shapeOf(decode(group.records!.at(-1)!)) };
}

/** The fields of the first MessagePack list in a file, which starts at `offset`. */
function firstList(bytes: Uint8Array, offset: number): unknown[] {
  const length = new DataView(bytes.buffer, bytes.byteOffset).getUint32(0);
  return decode(bytes.subarray(offset, offset + length)) as unknown[];
}

function fileLayout(path: string): unknown {
  if (path.endsWith(".db")) return databaseLayout(path);
  const bytes = Deno.readFileSync(path);
  if (Buffer.from(bytes).includes(encryptedMark)) return "encrypted";
  if (path.endsWith(".journal")) return journalLayout(bytes);
  if (/\.(snapshot|backup)$/.test(path)) {
    const [version, ...fields] = firstList(bytes, 8);
    return { version, fields: fields.map(shapeOf) };
  }
  if (basename(path) === "spores") return firstList(bytes, 4).map(shapeOf);
  const text = new TextDecoder().decode(bytes);
  const [word, sealed] = text.trim().split(" ");
  if (word === "mycnet-encrypted") return { encrypted: Uint8Array.fromBase64(sealed).at(-1) };
  if (/^[[{]/.test(text)) return shapeOf(JSON.parse(text));
  return /^-----BEGIN [A-Z ]+/.exec(text)?.[0] ?? text.replace(/^[0-9a-f]+/, "<digits>");
}

/** The layout of each file by its path, with the numbers of Raft's files left out. */
export async function folderLayout(folder: string): Promise<Record<string, unknown>> {
  const layouts: Record<string, unknown> = {};
  for (const name of await stateFiles(folder)) {
    if (/\.(last|times)$/.test(name)) continue; // Whether these exist depends on timing.
    layouts[name.replace(/\d{8}/, "N")] ??= fileLayout(join(folder, name));
  }
  return layouts;
}
