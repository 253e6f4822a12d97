/** The `@mycnet/client` of the previous release at the current gateway. */
import assert from "node:assert/strict";
import { pathToFileURL } from "node:url";
import { tempFolder } from "../harness/processes.ts";
import { openShop, token } from "../integration/gateway/shop.ts";
import { previousRelease, unpackInto } from "./releases.ts";

Deno.test(`the client of release ${previousRelease} calls and streams`, async () => {
  await using folder = await tempFolder();
  await unpackInto(folder.path, previousRelease, "client");
  const { client } = await import(pathToFileURL(`${folder.path}/client/mod.ts`).href);
  await using it = await openShop();
  const { echo, count } = client(it.url, { token });
  assert.equal(await echo(1n), 1n);
  assert.deepEqual(await Array.fromAsync(count(3)), [0, 1, 2]);
});
