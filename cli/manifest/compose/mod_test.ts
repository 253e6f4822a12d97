// tests/deployment/compose/ validates the file with Compose, and runs it.
import assert from "node:assert/strict";
import { parse } from "yaml";
import { cli, FakeIo, inFolder } from "../../fakes.ts";

/** Runs the command in a project with these plugins. */
async function run(args: readonly string[], plugins: object = {}, image = "shop:1") {
  let result!: Awaited<ReturnType<typeof cli>>;
  await inFolder(async (cwd) => {
    await Deno.writeTextFile(`${cwd}/deno.json`, JSON.stringify({ mycnet: { plugins } }));
    const line = ["manifest", "compose", "--image", image, ...args];
    result = await cli(line, Object.assign(new FakeIo(), { cwd }));
  });
  return { ...result, file: parse(result.out) };
}

Deno.test("every service is confined, and only sclerotia mount the CA's volume", async () => {
  const { file, out } = await run([]);
  assert.deepEqual((await run(["--json"])).file, file);
  assert.ok(!out.includes("$"), "Compose would interpolate it");
  for (const name of Object.keys(file.services)) {
    const { user, read_only, cap_drop, volumes } = file.services[name];
    assert.deepEqual([user, read_only, cap_drop], ["10001:10001", true, ["ALL"]]);
    assert.equal(volumes.some((it: string) => it.startsWith("ca:")), name.startsWith("sclerotia"));
  }
});

Deno.test("the project is named only with --name, and --workers 0 can be scaled up", async () => {
  assert.equal((await run([])).file.name, undefined);
  const { file } = await run(["--name", "no", "--workers", "0"]);
  assert.deepEqual([file.name, file.services.worker.deploy], ["no", { replicas: 0 }]);
});

Deno.test("every node has a memory limit, and the flags that fit it", async () => {
  const { file } = await run(["--memory", "384Mi"]);
  for (const name of ["sclerotia-0", "worker"]) {
    const { mem_limit, environment } = file.services[name];
    assert.equal(mem_limit, 384 * 1024 * 1024);
    assert.match(environment.DENO_V8_FLAGS, /^--max-old-space-size=384,/);
    assert.equal(environment.MALLOC_ARENA_MAX, "1");
  }
  assert.match((await run(["--memory", "64Mi"])).err, /--memory "64Mi": .* at least 192Mi/);
});

Deno.test("a gateway is published beyond loopback only with TLS", async () => {
  const portsOf = async (gateway: unknown) =>
    (await run([], { "public-gateway": gateway })).file.services["sclerotia-0"].ports;
  assert.deepEqual(await portsOf({ bindAddress: "0.0.0.0:8080" }), ["127.0.0.1:8080:8080"]);
  assert.deepEqual(await portsOf({ bindAddress: "0.0.0.0:8443", tls: {} }), ["8443:8443"]);
  assert.equal(await portsOf(false), undefined);
  const { err } = await run([], { "public-gateway": { bindAddress: "0.0.0.0:7070" } });
  assert.match(err, /use port 7070 already/);
});

Deno.test("the project's drain timeouts and raft.bootstrap are taken into account", async () => {
  const { file } = await run([], { services: { drainTimeout: "2m" }, raft: { bootstrap: true } });
  assert.equal(file.services.worker.stop_grace_period, "155s");
  const { plugins } = JSON.parse(file.services.setup.environment.SCLEROTIA).mycnet;
  assert.deepEqual(plugins.raft, { bootstrap: null });
});

Deno.test("options of Kubernetes, and text that Compose would interpolate, are refused", async () => {
  const cases: [args: string[], image: string, message: RegExp][] = [
    [["--storage", "1Gi"], "shop", /--storage is only for the target kubernetes/],
    [["--name", "a$HOME"], "shop", /--name "a\$HOME"/],
    [[], "shop:${TAG}", /--image .*must be an image/],
  ];
  for (const [args, image, message] of cases) {
    const { code, out, err } = await run(args, {}, image);
    assert.deepEqual([code, out], [2, ""]);
    assert.match(err, message);
  }
});
