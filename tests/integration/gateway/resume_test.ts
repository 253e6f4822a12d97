// When the client reopens a stream, and when it gives up.
import { client, sessions } from "@mycnet/client";
import assert from "node:assert/strict";
import { z } from "zod";
import { CallError } from "../../../core/kit/failure.ts";
import { defineService } from "../../../mod.ts";
import { problem, problemResponse } from "../../../plugins/shared/http/problem.ts";
import { openShop, token } from "./shop.ts";

const resumable = ["resumable", true];
const end = ["end", null];
const item = (value) => ["item", value];
const failure = (code) => ["error", problem(code, code)];
const refusal = (code) => problemResponse(problem(code, code));

function stream(...events): Response {
  const frames = events.map(([name, it]) => `event: ${name}\ndata: ${JSON.stringify(it)}\n\n`);
  return new Response(frames.join(""), { headers: { "content-type": "text/event-stream" } });
}

/** Returns the options of a client that gets these responses, and the requests that it makes. */
function scripted(...responses: Response[]) {
  const requests = [];
  const fetch = (_url, { body, headers }) => {
    requests.push([headers.get("authorization"), JSON.parse(body)]);
    return Promise.resolve(responses.shift() ?? refusal("not_found"));
  };
  return { requests, options: { fetch, token: () => `t${requests.length}` } };
}

Deno.test("only an endless, idempotent stream is reopened, over either transport", async () => {
  const method = { input: z.string(), stream: z.int() };
  const feed = defineService("feed", {
    version: 1,
    methods: {
      both: { ...method, endless: true, idempotent: true },
      endless: { ...method, endless: true },
      idempotent: { ...method, idempotent: true },
    },
  });
  await using it = await openShop({ services: ["feed"] });
  const opened = new Set();
  function* failOnce(id: string) {
    yield 1;
    if (opened.has(id)) return;
    opened.add(id);
    throw new CallError("unavailable", "old code", { details: { reason: "newer_state" } });
  }
  it.front.serve(feed, { both: failOnce, endless: failOnce, idempotent: failOnce }, {
    authorize: () => true,
  });
  for (const webSocket of [true, false]) {
    opened.clear();
    const page = client(`${it.gateway.address}/services/feed`, { token, webSocket });
    const statuses = [];
    const onStatus = (status, error) => statuses.push(error ? `${status} ${error.code}` : status);
    assert.deepEqual(await Array.fromAsync(page.both("a", { onStatus })), [1, 1]);
    assert.deepEqual(statuses, ["live", "reconnecting unavailable", "live"]);
    assert.deepEqual(await Array.fromAsync(await page.both("awaited")), [1, 1]);
    const broken = { code: "unavailable" };
    await assert.rejects(Array.fromAsync(page.both("b", { resume: false })), broken);
    await assert.rejects(Array.fromAsync(page.endless("c")), broken);
    await assert.rejects(Array.fromAsync(page.idempotent("d")), broken);
  }
});

Deno.test("a stream outlasts every answer that is not the gateway's final one", async () => {
  const headers = { "content-type": "application/problem+json" };
  const answers = [
    ...[200, 401, 403, 404, 500, 521].map((status) => new Response("a page", { status })),
    Response.json({ maintenance: true }),
    new Response('{"status":403,"code":"blocked"}', { status: 403, headers }),
    ...["internal", "overloaded", "closed", "unauthenticated"].map(refusal),
  ];
  await Promise.all(answers.map(async (answer) => {
    const { options } = scripted(stream(resumable, item(1)), answer, stream(item(2), end));
    assert.deepEqual(await Array.fromAsync(client("", options).watch()), [1, 2]);
  }));
});

Deno.test("the gateway's final answer ends a stream", async () => {
  const cases = [
    ["permission_denied", stream(resumable, failure("permission_denied"))],
    ["permission_denied", stream(resumable), refusal("permission_denied")],
    ["state_lost", stream(resumable), refusal("state_lost")],
    ["internal", stream(resumable, failure("internal"))],
    ["deadline_exceeded", stream(resumable, failure("deadline_exceeded"))],
  ];
  await Promise.all(cases.map(async ([code, ...responses]) => {
    const { options } = scripted(...responses);
    await assert.rejects(Array.fromAsync(client("", options).watch()), { code });
  }));
});

Deno.test("a subscription resumes after its last event, with a new token", async () => {
  const { options, requests } = scripted(
    stream(["position", 3], item({ sequence: 4 }), failure("unauthenticated")),
    stream(["position", 4], end),
  );
  await Array.fromAsync(sessions("", options)("lobby").subscribe());
  assert.deepEqual(requests, [["Bearer t0", null], ["Bearer t1", { after: 4 }]]);
});

Deno.test("a stream is reopened with its first input and a new token", async () => {
  const { options, requests } = scripted(stream(resumable, item(1)), stream(end));
  const input = { page: 1 };
  for await (const _ of client("", options).watch(input)) input.page++;
  assert.deepEqual(requests, [["Bearer t0", { page: 1 }], ["Bearer t1", { page: 1 }]]);
});

Deno.test("a stream that is left or aborted while it reconnects sends nothing more", async () => {
  const { options, requests } = scripted(stream(resumable), stream(resumable));
  const { watch } = client("", options);
  const left = watch(1, { onStatus: (_, error) => error && left.return() })[Symbol.asyncIterator]();
  assert.ok((await left.next()).done);
  const abort = new AbortController();
  const aborted = watch(2, {
    signal: abort.signal,
    onStatus: (_, error) => error && abort.abort(),
  });
  await assert.rejects(Array.fromAsync(aborted), { code: "aborted" });
  assert.equal(requests.length, 2);
});
