// tests/deployment/kubernetes/ applies the manifest to a real API server.
import assert from "node:assert/strict";
import { parseAllDocuments } from "yaml";
import { cli, FakeIo, inFolder } from "../../fakes.ts";

/** Runs the command in a project with these plugins. */
async function run(args: readonly string[], plugins: object = {}) {
  let result!: Awaited<ReturnType<typeof cli>>;
  await inFolder(async (cwd) => {
    await Deno.writeTextFile(`${cwd}/deno.json`, JSON.stringify({ mycnet: { plugins } }));
    result = await cli(["manifest", ...args], Object.assign(new FakeIo(), { cwd }));
  });
  const objects = parseAllDocuments(result.out, { version: "1.1" }).map((it) => it.toJS());
  const find = (kind: string, name: string) =>
    objects.find((it) => it.kind === kind && it.metadata.name === name);
  return { ...result, objects, find };
}
const base = ["kubernetes", "--image", "shop:1"];

Deno.test("names that YAML would read as numbers or booleans stay strings", async () => {
  const args = ["kubernetes", "--image", "1:20", "--name", "no", "-n", "0123"];
  const { objects, find } = await run(args);
  const { metadata, spec } = find("StatefulSet", "no-sclerotia");
  assert.deepEqual(
    [metadata.namespace, spec.serviceName, spec.template.spec.containers[0].image],
    ["0123", "no", "1:20"],
  );
  assert.deepEqual(JSON.parse((await run([...args, "--json"])).out).items, objects);
});

Deno.test("every pod has a memory limit, and the flags that fit it", async () => {
  const { find } = await run([...base, "--memory", "2Gi"]);
  for (const it of [find("StatefulSet", "mycnet-sclerotia"), find("Deployment", "mycnet-worker")]) {
    const [{ resources, env }] = it.spec.template.spec.containers;
    assert.deepEqual([resources.requests.memory, resources.limits], ["2Gi", { memory: "2Gi" }]);
    const flags = env.find(({ name }) => name === "DENO_V8_FLAGS");
    assert.match(flags.value, /^--max-old-space-size=2048,/);
  }
});

Deno.test("no two installations share a cluster-scoped name", async () => {
  const names = async (namespace: string, name: string) =>
    (await run([...base, "-n", namespace, "--name", name])).objects
      .filter((it) => it.metadata.namespace === undefined)
      .map((it) => `${it.kind} ${it.metadata.name}`);
  const all = [...await names("a-b", "c"), ...await names("a", "b-c"), ...await names("a", "c")];
  assert.equal(new Set(all).size, 12);
});

Deno.test("the public gateway gets a Service if other machines can reach it", async () => {
  const gateway = async (declared: unknown) => {
    const { find, err } = await run(base, { "public-gateway": declared });
    return find("Service", "mycnet-gateway")?.spec.ports[0].port ?? err;
  };
  assert.equal(await gateway({ bindAddress: "0.0.0.0:8080" }), 80);
  const config = { bindAddress: "0.0.0.0:8443", tls: {} };
  assert.equal(await gateway({ use: "public-gateway", config }), 443);
  assert.equal(await gateway(false), "");
  assert.match(await gateway({}), /not exposed: set plugins\.public-gateway\.bindAddress/);
  assert.match(await gateway({ bindAddress: "0.0.0.0:7070" }), /use port 7070 already/);
});

Deno.test("the grace period grows with the project's drain timeouts", async () => {
  const grace = async (plugins: object) =>
    (await run(base, plugins)).find("Deployment", "mycnet-worker").spec.template.spec
      .terminationGracePeriodSeconds;
  assert.equal(await grace({ services: { drainTimeout: "2m" } }), await grace({}) + 115);
});

Deno.test("a project's raft.bootstrap does not reach the pods", async () => {
  const { find } = await run(base, { raft: { bootstrap: true } });
  const { plugins } = JSON.parse(find("ConfigMap", "mycnet").data["sclerotia.json"]).mycnet;
  assert.deepEqual(plugins.raft, { bootstrap: null });
});

Deno.test("a workload that is not wanted is scaled to zero, since apply deletes nothing", async () => {
  const replicas = async (...flags: string[]) =>
    (await run([...base, ...flags])).objects
      .filter((it) => ["StatefulSet", "Deployment"].includes(it.kind)).map((it) =>
        it.spec.replicas
      );
  assert.deepEqual(await replicas(), [3, undefined, 0]);
  assert.deepEqual(await replicas("--workers", "0", "--sclerotia", "5"), [5, 0, 0]);
  assert.deepEqual(await replicas("--canary-image", "shop:2"), [3, undefined, 1]);
  const { find } = await run([...base, "--workers", "0"]);
  assert.ok("worker.json" in find("ConfigMap", "mycnet").data);
});

Deno.test("the cluster autoscaler may evict every emptyDir", async () => {
  const pods = (await run(base)).objects.flatMap((it) => it.spec?.template ?? []);
  assert.equal(pods.length, 3);
  for (const { metadata: { annotations }, spec } of pods) {
    assert.deepEqual(
      annotations["cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"].split(","),
      spec.volumes.filter((it) => it.emptyDir).map((it) => it.name),
    );
  }
});

Deno.test("--metrics and --ipv6 configure the project's own instances", async () => {
  const overlay = async (flags: string[], plugins: object = {}) => {
    const { find } = await run([...base, ...flags], plugins);
    return JSON.parse(find("ConfigMap", "mycnet").data["worker.json"]).mycnet.plugins;
  };
  assert.equal((await overlay([])).prometheus, undefined, "an earlier image would refuse it");
  assert.deepEqual((await overlay(["--metrics"])).prometheus, {
    bindAddress: "0.0.0.0:9464",
    insecure: true,
  });
  const { prometheus, web } = await overlay(["--metrics", "--ipv6"], {
    prometheus: { tokenPath: "/secrets/token" },
    web: { use: "public-gateway", config: { bindAddress: "0.0.0.0:8080" } },
  });
  assert.deepEqual(prometheus, { bindAddress: "[::]:9464" });
  assert.deepEqual(web, { config: { bindAddress: "[::]:8080" } });
});

Deno.test("a bad option is refused by name, and nothing is printed", async () => {
  const cases: [readonly string[], RegExp][] = [
    [[], /expected one of kubernetes, compose/],
    [["kubernets"], /did you mean "kubernetes"/i],
    [["kubernetes"], /--image/],
    [["kubernetes", "--image", "a\nkind: Secret"], /--image .*must be an image/],
    [[...base, "--name", "1st"], /--name "1st"/],
    [[...base, "--name", "a".repeat(40)], /at most 39/],
    [[...base, "-n", "A"], /--namespace "A"/],
    [[...base, "--workers", "1.5"], /--workers "1\.5"/],
    [[...base, "--workers", "5", "--max-workers", "4"], /4 is below --workers 5/],
    [[...base, "--sclerotia", "2"], /--sclerotia "2"/],
    [[...base, "--canary-image", "a b"], /--canary-image "a b"/],
    [[...base, "--cpu", "0"], /--cpu "0"/],
    [[...base, "--memory", "512m"], /--memory "512m"/],
    [[...base, "--storage-class", ""], /--storage-class ""/],
  ];
  for (const [args, message] of cases) {
    const { code, out, err } = await run(args);
    assert.deepEqual([code, out], [2, ""], args.join(" "));
    assert.match(err, message);
  }
});
