import assert from "node:assert/strict";
import { historyRoutes } from "./routes.ts";
import { historySource } from "./status.ts";

Deno.test("only a token that may read states gets a consumer's error", async () => {
  const consumer = { name: "search", state: "following", lagMs: 0, failure: "bad card 4242" };
  const status = { retentionMs: 1, consumers: [consumer] };
  const open = () => ({ ask: () => Promise.resolve(status), askAll: () => [status] });
  const log = { routes: () => ({ shards: 1 }), status: () => [{ name: "note" }] };
  const failureFor = async (administers) => {
    const request = new Request("http://localhost/api/v1/sessions/note/history");
    const response = await historyRoutes({}, log, open).fetch(request, { administers });
    return (await response.json()).consumers[0].failure;
  };
  assert.match(await failureFor(true), /4242/);
  assert.doesNotMatch(await failureFor(false), /4242/);
  const { consumers } = await historySource(log, open).read({ timeout: 1000 });
  assert.doesNotMatch(consumers[0].failure, /4242/);
});
