import assert from "node:assert/strict";
import { cli } from "../../fakes.ts";

/** What `mycnet status` prints for a node with these stalls. */
async function statusWith(
  eventLoop: object | undefined,
  upgrade?: Response,
  owes?: string,
  application = Response.json({ unavailable: [] }),
  logs: object[] = [],
): Promise<string> {
  const health = { status: "healthy", reasons: [], node: { ready: true }, members: {}, owes };
  const stats = {
    release: 4,
    uptimeMs: 0,
    addresses: [],
    links: { averageRoundTripMs: null },
    eventLoop,
  };
  await using node = Deno.serve(
    { hostname: "127.0.0.1", port: 0, onListen() {} },
    ({ url }) => {
      if (url.endsWith("/application")) return application;
      if (url.endsWith("/state-keys")) return new Response(null, { status: 404 });
      if (url.endsWith("/shards")) return Response.json({ logs });
      if (url.endsWith("/upgrade") && upgrade) return upgrade;
      return Response.json(url.endsWith("/stats") ? stats : health);
    },
  );
  const admin = `http://127.0.0.1:${node.addr.port}`;
  const { code, out, err } = await cli(["status", "--admin", admin, "--token", "t"]);
  assert.equal(code, 0, err);
  return out;
}

Deno.test("status says when the node's own event loop has stalled", async () => {
  assert.match(
    await statusWith({ stalledMs: 12_300, longestMs: 4100 }),
    /- this node's own event loop stalled for 12\.3 s .*longest stall 4\.1 s/,
  );
  for (const quiet of [{ stalledMs: 300, longestMs: 150 }, undefined]) {
    assert.doesNotMatch(await statusWith(quiet), /event loop/);
  }
});

Deno.test("status shows a node as healthy only once it has caught up", async () => {
  assert.match(await statusWith(undefined), /^status +healthy$/m);
  assert.match(
    await statusWith(undefined, undefined, 'to bring the copies of "cart" in sync'),
    /^status +catching up: it has yet to bring the copies of "cart" in sync$/m,
  );
});

Deno.test("status says whether the upgrade is finalized, or that it cannot tell", async () => {
  const withUpgrade = (body: object, status = 200) =>
    statusWith(undefined, Response.json(body, { status }));
  assert.match(await withUpgrade({ finalized: true }), /^release +4$/m);
  assert.match(await withUpgrade({ finalized: false }), /not finalized.*mycnet upgrade finalize/);
  assert.match(
    await withUpgrade({ code: "no_quorum", detail: "none" }, 503),
    /finalization unknown/,
  );
  assert.match(await withUpgrade({ code: "not_found", detail: "none" }, 404), /^release +4$/m);
});

Deno.test("status shows a few failures of each kind, and what it could not read", async () => {
  const withApplication = (body: object, status = 200) =>
    statusWith(undefined, undefined, undefined, Response.json(body, { status }));
  const text = await withApplication({
    failedJobs: [..."abcdefg"].map((queue) => ({ queue, count: 2 })),
    troubledRuns: [{ workflow: "order", state: "stuck", count: 1 }],
    failingCronJobs: [{ job: "tidy", count: 3 }],
    unavailable: [{ part: "workflows", name: "mail", reason: "no\u001b[2J host" }],
  });
  assert.match(text, /2 failed in e: .*\n +and 2 more: `mycnet queues`\n/);
  assert.match(text, /^runs +1 stuck in order: `mycnet workflows list order stuck`$/m);
  assert.match(text, /^cron +the last 3 runs of tidy failed: `mycnet cron tidy`$/m);
  assert.match(text, /^ +unknown in mail: no\P{Cc}+ host$/mu);
  assert.match(await withApplication({ code: "internal", detail: "" }, 500), /^jobs +unknown/m);
  assert.doesNotMatch(await statusWith(undefined), /^(jobs|runs|backup)/m);
});

Deno.test("status shows each advice on shards once", async () => {
  const logs = [{ advice: ["label it"] }, {}, { advice: ["label it", "add shards"] }];
  const out = await statusWith(undefined, undefined, undefined, undefined, logs);
  assert.match(out, /shards +label it\n +add shards\n/);
});

Deno.test("status does not call an unhealthy node ready, since /readyz does not", async () => {
  const node = { ready: true, status: "unhealthy" };
  const health = { status: "unhealthy", reasons: [], node, members: {}, unavailable: [], logs: [] };
  const stats = { uptimeMs: 0, addresses: [], links: { averageRoundTripMs: null } };
  await using server = Deno.serve(
    { hostname: "127.0.0.1", port: 0, onListen() {} },
    ({ url }) => {
      if (url.endsWith("/state-keys")) return new Response(null, { status: 404 });
      return Response.json(url.endsWith("/stats") ? stats : health);
    },
  );
  const admin = `http://127.0.0.1:${server.addr.port}`;
  const { out } = await cli(["status", "--admin", admin, "--token", "t"]);
  assert.match(out, /^ready +no: \/readyz answers 503/m);
});

Deno.test("status fails in an outage, and shows that the node itself is still ready", async () => {
  const node = { ready: true, status: "degraded" };
  const health = { status: "unhealthy", writesRefusedOn: ["a"], reasons: [], node, members: {} };
  const stats = { uptimeMs: 0, addresses: [], links: { averageRoundTripMs: null } };
  await using server = Deno.serve(
    { hostname: "127.0.0.1", port: 0, onListen() {} },
    ({ url }) => {
      if (url.endsWith("/health")) return Response.json(health);
      return url.endsWith("/stats") ? Response.json(stats) : new Response(null, { status: 503 });
    },
  );
  const admin = `http://127.0.0.1:${server.addr.port}`;
  const { code, out } = await cli(["status", "--admin", admin, "--token", "t"]);
  assert.equal(code, 1);
  assert.match(out, /^writes +refused, according to a;.*\nready +yes/m);
});
