import assert from "node:assert/strict";
import { linkDown } from "../../../../core/contracts/peers.ts";
import { fakeHost } from "../../../../tests/doubles/kernel.ts";
import { written } from "./protocol.ts";
import { Client } from "./routes.ts";

Deno.test("a download fails at once if the link is lost before the first byte", async () => {
  const host = fakeHost();
  const client = new Client({
    policy: { allowAnswer: () => new DisposableStack() },
    host,
    messenger: { request: () => Promise.resolve(written({ bytes: 5 })) },
    bulk: { handle: () => new DisposableStack() },
  });
  const download = client.get("bob", { path: "a", version: "1" }, 0, new AbortController().signal);
  const failure = assert.rejects(download, { code: "link_lost", message: /"bob"/ });
  host.emit(linkDown, { link: { peer: { id: "cyd" } }, reason: "reset" });
  host.emit(linkDown, { link: { peer: { id: "bob" } }, reason: "reset" });
  await host.advance(60_000);
  await failure;
});
