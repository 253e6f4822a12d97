// The public gateway's OpenAPI document, with a client that others' tools generate from it.
import { Validator } from "@seriousme/openapi-schema-validator";
import assert from "node:assert/strict";
import openapiTS, { astToString } from "openapi-typescript";
import { rootPath, startDeno, tempFolder } from "../../harness/processes.ts";
import { openArchive, signedIn } from "./archive.ts";

const program = `
import createClient from "openapi-fetch";
import type { paths } from "./paths.ts";

const [baseUrl, authorization] = Deno.args;
const api = createClient<paths>({ baseUrl, headers: { authorization } });
const stored = await api.PUT("/services/archive/store", {
  params: { query: { name: "a" } },
  body: "text",
  bodySerializer: (it) => it,
});
const length: number | undefined = stored.data;
const size = await api.POST("/services/archive/size", { body: { name: "a" } });
const bytes: number | undefined = size.data?.bytes;
const read = await api.GET("/services/archive/read", {
  params: { query: { name: "a", copies: 2 } },
  parseAs: "text",
});
const { error } = await api.POST("/services/archive/size", { body: { name: "b" } });
const missing: string | false | undefined = error && "error" in error && error.data.name;
// @ts-expect-error: a name is a string.
const wrong = await api.POST("/services/archive/size", { body: { name: 1 } });
console.log(length, bytes, read.data, missing, wrong.error?.code);
`;

Deno.test("the document has only what its client may call", async () => {
  await using it = await openArchive();
  const read = async (headers = {}) =>
    await (await fetch(`${it.gateway.address}/openapi.json`, { headers })).json();
  const anonymous = await read();
  assert.deepEqual(Object.keys(anonymous.paths), ["/services/archive/read"]);
  assert.doesNotMatch(JSON.stringify(anonymous), /archive\.(store|size)/);
  const document = await read(signedIn);
  assert.deepEqual(await new Validator().validate(structuredClone(document)), { valid: true });
  assert.deepEqual(document.components.securitySchemes, {
    token: { type: "http", scheme: "bearer" },
  });
  const securityOf = (method: string) =>
    document.paths[`/services/archive/${method}`].post.security;
  assert.deepEqual([securityOf("read"), securityOf("size")], [[{}, { token: [] }], [{
    token: [],
  }]]);
});

Deno.test("a client from openapi-typescript type-checks, and calls the gateway", async () => {
  await using it = await openArchive();
  await using folder = await tempFolder();
  const response = await fetch(`${it.gateway.address}/openapi.json`, { headers: signedIn });
  const types = astToString(await openapiTS(await response.json()));
  await Deno.writeTextFile(`${folder.path}/paths.ts`, types);
  await Deno.writeTextFile(`${folder.path}/main.ts`, program);
  await using child = startDeno([
    "run",
    "--check",
    "--allow-net",
    `--config=${rootPath}deno.json`,
    `${folder.path}/main.ts`,
    it.gateway.address,
    signedIn.authorization,
  ]);
  assert.equal((await child.ended()).code, 0, child.stderr.join("\n"));
  assert.equal(child.stdout[0], "4 4 texttext b invalid_argument");
});
