// Follows docs/operations/compose.md with a real Docker engine, under load.
import assert from "node:assert/strict";
import { startDocker } from "../../harness/containers/docker.ts";
import { containerTest } from "../../harness/containers/programs.ts";
import { Sandbox } from "../../harness/containers/sandbox.ts";
import { waitFor } from "../../harness/wait.ts";
import { Client } from "../containers/client.ts";
import { Guide } from "../containers/guides.ts";
import { checkOutProject, sharedImages } from "../containers/images.ts";
import { runSteps, type Steps } from "../containers/steps.ts";

const guide = Guide.page("compose");
const print = guide.command("npx mycnet manifest");
const up = guide.command("docker compose up --detach --wait");

/** What the steps share. */
interface Scene {
  /** Runs a script in the project's folder. */
  run(script: string): Promise<string>;
  /** Calls the healthy nodes in turn, as the reverse proxy of the guide would. */
  readonly client: Client;
  /** Calls the port that is published. */
  readonly visitor: Client;
}

/** Formats each healthy container with a template of `docker inspect`. */
async function inspectHealthy(run: Scene["run"], format: string, name = "shop"): Promise<string[]> {
  const list = `docker ps --quiet --filter health=healthy --filter name=${name}`;
  const lines = await run(`${list} | xargs --no-run-if-empty docker inspect --format '${format}'`);
  return lines.split("\n").filter((it) => it !== "").sort();
}

function nodeIds({ run }: Scene, name?: string): Promise<string[]> {
  return inspectHealthy(run, "{{.Config.Hostname}}", name);
}

function mycnet({ run }: Scene, args: string): Promise<string> {
  return run(guide.command("docker compose exec", "mycnet status").replace("status", args));
}

/** Asserts that the sclerotia are the three voters, and returns the id of the group's history. */
async function groupOf(scene: Scene): Promise<string> {
  const { voters, history } = JSON.parse(await mycnet(scene, "coordination --json"));
  assert.deepEqual(voters.toSorted(), ["sclerotia-0", "sclerotia-1", "sclerotia-2"]);
  return history.id;
}

/** Waits until a container has restarted once, and is healthy again. */
async function untilRestarted({ run }: Scene, name: string): Promise<void> {
  const read = () => inspectHealthy(run, "{{.RestartCount}}", name);
  await waitFor(`${name} to restart`, read, ([count]) => count === "1", { intervalMs: 1000 });
}

const steps: Steps<Scene> = {
  async "an image without the folders is refused with the remedy"({ run }) {
    await run(print.replace("shop:1", "mycnet --name other"));
    await assert.rejects(run("docker compose run --rm setup"), /create these folders for user/);
    await run(guide.command("down --volumes"));
  },

  async "all containers start at once, and answer on the published port"(scene) {
    await scene.run(`${print}\n${up}`);
    assert.match(await scene.run(guide.command("mycnet call greeter")), /[0-9a-f]{12}/);
    assert.match(await scene.visitor.call("greeter/hello", "Ada"), /^[0-9a-f]{12}$/);
    assert.equal((await nodeIds(scene)).length, 5);
    await scene.client.untilCacheWorks();
  },

  async "only the sclerotia have the CA's key"({ run }) {
    const search = "grep -rls ca.key /var/lib /app/.mycnet /etc; find /var/lib /app -name ca.key";
    const searchIn = (service: string) =>
      run(`docker compose exec ${service} sh -c '${search} 2> /dev/null; true'`);
    assert.equal(await searchIn("sclerotia-0"), "/var/lib/mycnet-ca/root.json");
    assert.equal(await searchIn("worker"), "");
  },

  async "workers scale up and down with no failed call"(scene) {
    await scene.client.withoutFailure(async () => {
      await scene.run(`${guide.command("--scale worker=5").replace("=5", "=3")} --wait`);
      await scene.client.untilAnswersFrom(await nodeIds(scene, "worker"));
      await scene.run(up);
    });
    assert.equal((await nodeIds(scene, "worker")).length, 2);
  },

  async "a new image rolls out with no failed call"(scene) {
    await scene.run(print.replace("shop:1", "shop:2"));
    await scene.client.withoutFailure(() => scene.run(guide.block("--no-deps")));
    assert.deepEqual(await inspectHealthy(scene.run, "{{.Config.Image}}"), Array(5).fill("shop:2"));
  },

  async "a worker that crashes restarts with an empty state folder"(scene) {
    const [name] = await inspectHealthy(scene.run, "{{slice .Name 1}}", "worker");
    await scene.client.underLoad(async () => {
      await scene.run(`kill -KILL "$(docker inspect --format '{{.State.Pid}}' ${name})"`);
      await untilRestarted(scene, name);
    });
    const workers = await nodeIds(scene, "worker");
    await scene.client.withoutFailure(() => scene.client.untilAnswersFrom(workers));
  },

  async "a node that is killed for lack of memory comes back"(scene) {
    const since = new Date().toISOString();
    await scene.client.underLoad(async () => {
      await scene.run("docker compose exec sclerotia-2 sh -c 'kill -USR2 1'");
      await untilRestarted(scene, "sclerotia-2");
    });
    const events = `docker events --since ${since} --until ${new Date().toISOString()}`;
    assert.match(await scene.run(`${events} --filter event=oom`), /shop-sclerotia-2/);
  },

  async "a sclerotium that lost its volume is a voter of the same group"(scene) {
    const group = await groupOf(scene);
    const commands = [guide.command("docker compose rm"), guide.command("docker volume rm"), up];
    await scene.client.underLoad(() => scene.run(commands.join("\n")));
    assert.equal(await groupOf(scene), group);
  },

  async "a rolling restart from a container says that it ends there, and fails no call"(scene) {
    const starts = () => inspectHealthy(scene.run, "{{.State.StartedAt}}");
    const before = await starts();
    await scene.client.withoutFailure(async () => {
      const output = await mycnet(scene, "rolling-restart --delay 1s 2>&1 || true");
      assert.match(output, /^This command runs in the container of "sclerotia-0"/);
      const areNew = (now: string[]) => now.filter((it) => !before.includes(it)).length === 5;
      await waitFor(`all to restart after\n${output}`, starts, areNew, { intervalMs: 1000 });
    });
  },

  async "after down and up, the cluster has the same group and data, and a cache"(scene) {
    const group = await groupOf(scene);
    const [worker] = await nodeIds(scene, "worker");
    const copies = () => mycnet(scene, "sessions cache");
    await waitFor("a worker to hold part of the cache", copies, (it) => it.includes(worker));
    await scene.client.underLoad(() => scene.run(`${guide.command("compose down")}\n${up}`));
    assert.equal(await groupOf(scene), group);
    await scene.client.untilCacheWorks();
  },

  async "workers whose containers are gone leave the member list"(scene) {
    const ids = await nodeIds(scene);
    const areListed = (listed: string) =>
      [...new Set(listed.match(/^(sclerotia-\d|[0-9a-f]{12})\b/gm))].sort().join() === ids.join();
    const options = { timeoutMs: 180_000, intervalMs: 3000 };
    await waitFor(`the members ${ids}`, () => mycnet(scene, "members"), areListed, options);
  },

  async "down --volumes leaves no volume"({ run }) {
    await run(guide.command("down --volumes"));
    assert.equal(await run("docker volume ls --quiet"), "");
  },
};

containerTest("a project runs with Docker Compose as the guide says", async (t) => {
  await using images = await sharedImages();
  await using sandbox = await Sandbox.start();
  await startDocker(sandbox);
  await sandbox.run(`docker load --input ${images.archive}`);
  const project = await checkOutProject(sandbox, images);
  const run = (script: string) => sandbox.run(script, project);
  const origin =
    "{{range .NetworkSettings.Networks}}{{with .IPAddress}}http://{{.}}:8080{{end}}{{end}}";
  await using client = new Client(sandbox, () => inspectHealthy(run, origin));
  await using visitor = new Client(sandbox, () => Promise.resolve(["http://127.0.0.1:8080"]));
  const report = () => run("docker compose ps --all; docker compose logs --tail 25");
  await runSteps(t, steps, { run, client, visitor }, report);
});
