// Runs the printed `docker` commands of both images, on two machines with a Docker engine each.
import assert from "node:assert/strict";
import { startDocker } from "../../harness/containers/docker.ts";
import { containerTest } from "../../harness/containers/programs.ts";
import { Sandbox } from "../../harness/containers/sandbox.ts";
import { waitFor } from "../../harness/wait.ts";
import { Client } from "../containers/client.ts";
import { Guide } from "../containers/guides.ts";
import { sharedImages } from "../containers/images.ts";
import { runSteps, type Steps } from "../containers/steps.ts";

/** The guide for the repository's image. The sandboxes have the addresses of its examples. */
const production = Guide.page("production");

/** What the steps share. */
interface Scene {
  readonly first: Sandbox;
  readonly second: Sandbox;
  /** The comments in the project's Dockerfile. */
  readonly project: Guide;
}

async function untilHealthy(machine: Sandbox, container: string): Promise<void> {
  const read = () => machine.run(`docker inspect --format '{{.State.Health.Status}}' ${container}`);
  await waitFor(`${container} to be healthy`, read, (it) => it === "healthy", { intervalMs: 1000 });
}

/** Waits until gossip in a container has found two members alive, one at each machine's address. */
async function untilBothGossip(machine: Sandbox, container: string): Promise<void> {
  const read = () => machine.run(`docker exec ${container} mycnet members`);
  const hasBoth = (listed: string) => listed.match(/ 192\.0\.2\.[12]:7946 +alive /g)?.length === 2;
  await waitFor(`two members in ${container}`, read, hasBoth, { intervalMs: 1000 });
}

async function tokenFrom(machine: Sandbox, invite: string): Promise<string> {
  return JSON.parse(await machine.run(`${invite} --json`)).token;
}

/** Stops and removes a container, and asserts that its node ended by itself. */
async function stop(machine: Sandbox, container: string): Promise<void> {
  await machine.run(`docker stop ${container}`);
  assert.equal(await machine.run(`docker wait ${container}`), "0");
  await machine.run(`docker rm ${container}`);
}

const steps: Steps<Scene> = {
  async "the repository's image starts a node, and has the mycnet command"({ first }) {
    await first.run(production.block("docker build").replace(/^docker build.*/, ""));
    await untilHealthy(first, "node-1");
    assert.match(await first.run(production.command("exec node-1 mycnet status")), /healthy/);
  },

  async "a second machine joins it through the published ports"({ first, second }) {
    const token = await tokenFrom(first, production.command("mycnet invite"));
    await second.run(production.command("join TOKEN").replace("TOKEN", token));
    await second.run(production.command("docker run --detach").replaceAll("node-1", "node-2"));
    await untilBothGossip(first, "node-1");
    await untilBothGossip(second, "node-2");
  },

  async "a rolling restart says that it ends with its own container"({ first, second }) {
    const { stdout, stderr } = await first.attempt("docker exec node-1 mycnet rolling-restart");
    assert.match(stderr, /^This command runs in the container of "node-1", and will end/);
    assert.match(stdout, /^back +node-2/m);
    const restarts = () => first.run("docker inspect --format '{{.RestartCount}}' node-1");
    await waitFor("node-1 to restart", restarts, (it) => it === "1");
    await untilBothGossip(first, "node-1");
    await stop(second, "node-2");
    await stop(first, "node-1");
  },

  async "a project's image starts a node, and has the mycnet command"({ first, project }) {
    await first.run(project.command("init --id first"));
    await first.run(project.command("docker run --detach"));
    await untilHealthy(first, "shop");
    assert.equal(await first.run("docker exec shop mycnet call sleeper/sleep 0"), '"first"');
  },

  async "a second machine joins the project's node"({ first, second, project }) {
    const token = await tokenFrom(first, project.command("mycnet invite"));
    await second.run(project.command("join <token>").replace("<token>", token));
    await second.run(project.command("--seed").replace("<address of the first>", first.ipv4));
    await untilBothGossip(first, "shop");
    await untilBothGossip(second, "shop");
    await stop(second, "shop");
  },

  async "docker stop lets a call finish that takes more than Docker's usual 10 s"({ first }) {
    await using client = new Client(first, () => Promise.resolve(["http://127.0.0.1:8080"]));
    const sleeps = () => first.run("docker logs shop 2> /dev/null | grep --count ^sleeping");
    const before = await sleeps();
    const stopDuringCall = async () => {
      await waitFor("the call to start", sleeps, (it) => it !== before);
      await stop(first, "shop");
    };
    const [answer] = await Promise.all([client.call("sleeper/sleep", 13_000), stopDuringCall()]);
    assert.equal(answer, "first");
  },
};

containerTest("both images run on two machines as their instructions say", async (t) => {
  await using images = await sharedImages();
  await using first = await Sandbox.start({ number: 1 });
  await using second = await Sandbox.start({ number: 2 });
  await first.connect(second);
  await Promise.all([first, second].map(async (machine) => {
    await startDocker(machine);
    await machine.run(`docker load --input ${images.archive}`);
  }));
  const project = Guide.dockerfile(`${images.project}/Dockerfile`);
  const logs = "docker ps --all --quiet | xargs -r -n 1 docker logs --tail 25 2>&1";
  const report = async () => `${await first.run(logs)}\n\n${await second.run(logs)}`;
  await runSteps(t, steps, { first, second, project }, report);
});
