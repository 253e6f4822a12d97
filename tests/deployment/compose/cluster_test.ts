// The printed Compose file, normalized by Compose itself, with the containers' processes running.
import assert from "node:assert/strict";
import { sayMissing } from "../../conformance/discovery.ts";
import { clusterTest } from "../../harness/leaks.ts";
import type { Json } from "../../harness/kube_apiserver.ts";
import { namespacesMissing } from "../../harness/namespaces.ts";
import { PodNetwork } from "../../harness/pods/network.ts";
import { startMycnet, tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { buildImage, outputOf } from "../kubernetes/image.ts";
import { composeMissing, Engine, normalize } from "./engine.ts";

/** Calls a method through the gateway whose port is published. */
async function call(engine: Engine, method: string, input: unknown): Promise<Json> {
  const [{ setup }] = engine.containers("sclerotia-0");
  const headers = { "content-type": "application/json", "mycnet-timeout": "45s" };
  const { status, body } = await engine.network.fetch(
    `http://${setup.slot.ip}:8080/services/${method}`,
    { method: "POST", headers, body: JSON.stringify(input) },
  );
  assert.equal(status, 200, body);
  return JSON.parse(body);
}

/** Runs the command line in a container, as docs/operations/compose.md does. */
function mycnet(engine: Engine, ...args: string[]): Promise<string> {
  const [first] = engine.containers("sclerotia-0");
  return engine.exec(first, ["deno", "run", "-A", "main.ts", ...args]);
}

async function everyWorkerAnswers(engine: Engine): Promise<void> {
  const silent = new Set(engine.containers("worker").map((it) => it.hostname));
  const stillSilent = async () => {
    silent.delete(await call(engine, "greeter/hello", "Ada"));
    return silent;
  };
  await waitFor("every worker to answer", stillSilent, (it) => it.size === 0, { intervalMs: 20 });
}

/** Asserts that the sclerotia are the three voters, and returns the id of the group's history. */
async function groupOf(engine: Engine): Promise<string> {
  const { voters, history } = JSON.parse(await mycnet(engine, "coordination", "--json"));
  assert.deepEqual(voters.toSorted(), ["sclerotia-0", "sclerotia-1", "sclerotia-2"]);
  return history.id;
}

const steps: Record<string, (engine: Engine) => Promise<void>> = {
  async "all containers start at once, and every worker answers calls"(engine) {
    await engine.up();
    assert.equal(engine.containers("worker").length, 2);
    await everyWorkerAnswers(engine);
  },

  async "only the sclerotia have the CA's key"(engine) {
    const grep = "grep -rl ca.key /var/lib /app /etc; find /var/lib /app -name 'ca.key'";
    const [sclerotium, worker] = await Promise.all(
      ["sclerotia", "worker"].map((it) =>
        engine.exec(engine.containers(it)[0], ["sh", "-c", grep])
      ),
    );
    assert.deepEqual([sclerotium, worker], ["/var/lib/mycnet-ca/root.json", ""]);
  },

  async "a worker is added, and another restarts with an empty state folder"(engine) {
    const [crashed] = engine.containers("worker");
    await engine.kill(crashed);
    engine.start("worker", crashed.hostname);
    await engine.up({ worker: 3 });
    await everyWorkerAnswers(engine);
  },

  async "workers that are scaled away leave the member list"(engine) {
    await engine.up({ worker: 1 });
    const names = engine.containers().map((it) => it.hostname).sort();
    const areListed = (listed: string) =>
      [...new Set(listed.match(/^(sclerotia-\d|[0-9a-f]{12})\b/gm))].sort().join() === names.join();
    await waitFor(`the members ${names}`, () => mycnet(engine, "members"), areListed, {
      intervalMs: 1000,
    });
  },

  async "a sclerotium that lost its volume is a voter of the same group"(engine) {
    const group = await groupOf(engine);
    const count = await call(engine, "counter/add?key=kept", 1);
    await engine.stop(engine.containers("sclerotia-0")[0]);
    await engine.removeVolume("sclerotia-0");
    await engine.up({ worker: 1 });
    assert.equal(await groupOf(engine), group);
    assert.equal(await call(engine, "counter/add?key=kept", 1), count + 1);
  },

  async "after down and up, the containers have other addresses and the same data"(engine) {
    const count = await call(engine, "counter/add?key=kept", 1);
    for (const service of ["worker", "sclerotia"]) {
      await Promise.all(engine.containers(service).map((it) => engine.stop(it)));
    }
    await engine.up({ worker: 0 });
    assert.equal(await call(engine, "counter/add?key=kept", 1), count + 1);
  },
};

async function run(t: Deno.TestContext): Promise<void> {
  await using folder = await tempFolder();
  const image = await buildImage(folder.path);
  const cwd = image.workingDir;
  const text = await outputOf(startMycnet(["manifest", "compose", "--image", "shop:1"], { cwd }));
  const file = await normalize(cwd, text.replaceAll('"forgetAfter": "1m"', '"forgetAfter": 500'));
  const [{ host_ip, published, target }] = file.services["sclerotia-0"].ports;
  assert.deepEqual([file.name, host_ip, published, target], ["shop", "127.0.0.1", "8080", 8080]);

  const dockerfile = (await Deno.readTextFile(`${cwd}/Dockerfile`)).replaceAll("\\\n", "");
  const owned = /install --directory --owner app --mode 0700 (.*)/.exec(dockerfile)![1].split(/ +/);
  await using network = await PodNetwork.create(8);
  await network.connect(folder.path);
  await t.step("an image without the folders is refused with the remedy", async () => {
    await using engine = new Engine(network, file, image, [], `${folder.path}/other`);
    await assert.rejects(engine.up(), /must create these folders for user 10001/);
  });
  await using engine = new Engine(network, file, image, owned, `${folder.path}/engine`);
  for (const [name, step] of Object.entries(steps)) {
    if (!await t.step(name, () => step(engine))) return;
  }
}

const name = "a project runs from its Compose file";
const missing = composeMissing() ?? namespacesMissing();
if (missing === undefined) clusterTest(name, run);
else {
  sayMissing("Docker Compose", missing);
  const ignore = Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1";
  Deno.test({ name, ignore, fn: () => Promise.reject(new Error(missing)) });
}
