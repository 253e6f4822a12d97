import assert from "node:assert/strict";
import { z } from "zod";
import { approximateSchema } from "../../../../core/kit/approximate_schema.ts";
import type { MethodDescription } from "../../../../core/mod.ts";
import { OpenApiDocument } from "../../../shared/http/openapi_document.ts";
import { addService } from "../../../shared/http/openapi_services.ts";
import { queryInput } from "./query.ts";

const id = z.string();
const tree = z.object({
  id,
  get child() {
    return tree.optional();
  },
});
const byKind = z.discriminatedUnion("kind", [
  z.object({ kind: z.literal("name"), id }),
  z.object({ kind: z.literal("number"), id: z.int() }),
]);
const version = z.object({ id: z.union([z.number(), z.literal("latest")]) });
const key = z.object({ id: z.union([z.int(), z.uuid()]).nullable() });

const tags = z.object({ tag: z.array(id) });

const cases = [
  [z.object({ id: id.meta({ id: "a/Name" }) }), "id=5", { id: "5" }],
  [z.object({ id }).meta({ id: "Photo" }), "id=5", { id: "5" }],
  [z.object({ id }).nullable(), "id=5", { id: "5" }],
  [z.object({ id }).nullable(), "input=null", null],
  [z.object({ id }).meta({ id: "Left" }).and(z.object({ n: z.int() })), "id=5&n=5", {
    id: "5",
    n: 5,
  }],
  [z.object({ input: id }).nullable(), "input=null", { input: "null" }],
  [tree, 'id=5&child={"id":"6"}', { id: "5", child: { id: "6" } }],
  [byKind, "kind=name&id=5", { kind: "name", id: "5" }],
  [byKind, "kind=number&id=5", { kind: "number", id: 5 }],
  [version, "id=5", { id: 5 }],
  [version, "id=latest", { id: "latest" }],
  [key, "id=5", { id: 5 }],
  [key, "id=null", { id: null }],
  [z.object({ id: z.enum(["1", "2"]).nullable() }), "id=1", { id: "1" }],
  [z.object({ id: z.union([z.number(), id]) }), "id=5", { id: "5" }],
  [z.object({ id: z.any(), n: z.any() }), "id=a&n=5", { id: "a", n: 5 }],
  [z.object({ at: z.date() }), 'at={"$date":"1970-01-01T00:00:00Z"}', { at: new Date(0) }],
  [z.object({ at: z.date() }), "at=1970-01-01T01:00:00%2B01:00", { at: new Date(0) }],
  [z.object({ at: z.date().nullable() }), "at=1970-01-01", { at: new Date(0) }],
  [z.object({ at: z.date().nullable() }), "at=null", { at: null }],
  [z.object({ at: z.union([z.date(), z.literal("now")]) }), "at=now", { at: "now" }],
  [z.date(), "input=1970-01-01T00:00:00Z", new Date(0)],
  [tags, "tag=a&tag=5", { tag: ["a", "5"] }],
  [tags, "tag=5", { tag: ["5"] }],
  [tags, 'tag=["a"]', { tag: ["a"] }],
  [tags, "", { tag: [] }],
  [tags.partial(), "", {}],
  [z.object({ n: z.array(z.int()).nullable() }), "n=5", { n: [5] }],
  [z.object({ n: z.array(z.int()).nullable() }), "n=null", { n: null }],
  [z.object({ n: z.union([id, z.array(id)]) }), "n=a", { n: "a" }],
  [z.object({ n: z.union([id, z.array(id)]) }), "n=a&n=b", { n: ["a", "b"] }],
  [z.array(z.date()), "input=1970-01-01&input=1970-01-01", [new Date(0), new Date(0)]],
  [id.meta({ id: "Name" }), "input=5", "5"],
  [z.union([id, z.object({ id })]), "input=5", "5"],
  [z.union([id, z.object({ id })]), "id=5", { id: "5" }],
] as const;

Deno.test("a query is read by its schema, through references and unions", () => {
  for (const [schema, query, expected] of cases) {
    const method = { input: approximateSchema(schema, "input") } as MethodDescription;
    assert.deepEqual(queryInput(`/?${query}`, method, 1), expected, query);
  }
});

Deno.test("a query's wrong date, or a repeat of what is no list, is refused by name", () => {
  const input = approximateSchema(z.object({ at: z.date(), id }), "input");
  const cases = {
    "at=today": /at: must be an ISO 8601 date/,
    "at=2026-02-30": /at: must be an ISO 8601 date/,
    "at=2026-01-31T09:30:00": /at: must be an ISO 8601 date/,
    "id=a&id=b": /id: must be given only once/,
    "other=a&other=b": /other: must be given only once/,
    "mycnet-input=1&mycnet-input=2": /mycnet-input: must be given only once/,
  };
  for (const [query, error] of Object.entries(cases)) {
    assert.throws(() => queryInput(`/?${query}`, { input } as MethodDescription, 1), error);
  }
});

Deno.test("OpenAPI lists the fields of a named union as parameters", () => {
  const input = approximateSchema(byKind.meta({ id: "Key" }).nullable(), "input");
  const approximate = { streamItem: { title: "$bytes" } };
  const methods = [{ name: "read", kind: "stream", input, approximate }];
  const document = new OpenApiDocument();
  const offering = { httpMethodsOf: () => ["GET"], securityOf: () => [] };
  addService(document, { name: "files", version: 1, methods }, offering);
  const { parameters } = document.paths["/services/files/read"].get;
  assert.deepEqual(
    parameters.filter((it) => it.in === "query").map((it) => [it.name, it.required]),
    [["kind", true], ["id", true]],
  );
});
