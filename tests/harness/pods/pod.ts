/** One pod's life on a node: start, probes, restarts and graceful termination. */
import { existsSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { formatHostPort } from "../../../core/kit/address.ts";
import type { Json, KubeApiServer } from "../kube_apiserver.ts";
import type { Child } from "../processes.ts";
import { type ContainerSetup, type Image, startContainer } from "./container.ts";
import type { PodNetwork } from "./network.ts";
import { makeVolumes } from "./volumes.ts";

/** Probe periods and the preStop pause are this much shorter, which gives a pod less slack. */
const haste = 4;

/** What all pods of a kubelet share. */
export interface PodContext {
  readonly server: KubeApiServer;
  readonly network: PodNetwork;
  readonly images: Readonly<Record<string, Image>>;
  readonly folder: string;
  /** Aborts when the kubelet stops. */
  readonly signal: AbortSignal;
}

const isRunning = ({ pid }: Child) => existsSync(`/proc/${pid}`);

/** A pod that a kubelet runs. */
export class RunningPod {
  readonly name: string;
  /** The Pod object as last seen. */
  object: Json;
  ip = "";
  /** The result of its readiness probe. */
  isReady = false;
  isGone = false;
  /** Each run of its container, the current one last. */
  readonly runs: Child[] = [];
  /** What a kubelet would report as a warning: a crash, a failed liveness probe, a late exit. */
  readonly problems: string[] = [];
  /** Resolves when the pod is gone. */
  readonly done: Promise<void>;
  readonly #context: PodContext;
  #setup: ContainerSetup | undefined;
  #isKilled = false;
  #reported: boolean | undefined;

  /** Binds the pod to a Node, and runs it. */
  constructor(context: PodContext, object: Json, node: string) {
    this.#context = context;
    this.object = object;
    this.name = object.metadata.name;
    this.done = this.#live(node).catch((error) => {
      if (!context.signal.aborted) this.problems.push(`${error}`);
    }).finally(() => {
      this.isGone = true;
    });
  }

  get isTerminating(): boolean {
    return this.object.metadata.deletionTimestamp !== undefined;
  }

  /** Everything that its containers have logged. */
  get log(): string {
    return this.runs.flatMap((it) => it.stderr).join("\n");
  }

  /** Sends a request to a port of the container, by its name or number. */
  fetch(port: string | number, path: string, init?: RequestInit): ReturnType<PodNetwork["fetch"]> {
    const named = this.#container.ports.find((it: Json) => it.name === port);
    const containerPort = named?.containerPort ?? port;
    return this.#context.network.fetch(
      `http://${formatHostPort(this.ip, Number(containerPort))}${path}`,
      init,
    );
  }

  /** Runs a command with the container's network, files and environment, as `kubectl exec` does. */
  async exec(command: readonly string[]): Promise<string> {
    await using child = startContainer(this.#setup!, command);
    if ((await child.ended()).success) return child.stdout.join("\n");
    throw new Error(`${command.join(" ")}: ${child.stderr.join("\n")}`);
  }

  /** Kills the container, which is then restarted. */
  async kill(): Promise<void> {
    this.#isKilled = true;
    this.isReady = false;
    await this.runs.at(-1)!.kill();
  }

  get #container(): Json {
    return this.object.spec.containers[0];
  }

  get #path(): string {
    return `/api/v1/namespaces/${this.object.metadata.namespace}/pods/${this.name}`;
  }

  async #live(node: string): Promise<void> {
    const { server, network, images, folder } = this.#context;
    const { object: pod, name } = this;
    const binding = { metadata: { name }, target: { kind: "Node", name: node } };
    await server.request("POST", `${this.#path}/binding`, binding);
    pod.spec.nodeName = node; // A kubelet sees a pod only once it is bound.
    using slot = network.take();
    this.ip = slot.ip;
    const volumes = await makeVolumes(server, pod, folder);
    const root = `${folder}/${pod.metadata.uid}/root`;
    await Deno.mkdir(root);
    const image = images[this.#container.image];
    this.#setup = { pod, image, slot, volumes, root, apiIp: network.apiIp };
    while (!this.isTerminating) {
      await using child = startContainer(this.#setup);
      this.runs.push(child);
      await this.#supervise(child);
      this.isReady = false;
      await this.#report();
      if (!this.isTerminating) await this.#sleep(1);
    }
    const options = { gracePeriodSeconds: 0, preconditions: { uid: pod.metadata.uid } };
    await server.request("DELETE", this.#path, options);
  }

  /** Probes one run of the container until it ends. */
  async #supervise(child: Child): Promise<void> {
    const { startupProbe, readinessProbe, livenessProbe } = this.#container;
    const failures = { ready: 0, live: 0 };
    let isStarted = false;
    for (let tick = 0; isRunning(child); tick++, await this.#sleep(1)) {
      await this.#report();
      if (this.isTerminating) return await this.#terminate(child);
      const liveness = isStarted ? livenessProbe : startupProbe;
      if (tick % liveness.periodSeconds === 0) {
        failures.live = await this.#passes(liveness) ? 0 : failures.live + 1;
        isStarted ||= failures.live === 0;
        if (failures.live >= liveness.failureThreshold) {
          return void this.problems.push("its liveness probe failed");
        }
      }
      if (!isStarted || tick % readinessProbe.periodSeconds !== 0) continue;
      failures.ready = await this.#passes(readinessProbe) ? 0 : failures.ready + 1;
      if (failures.ready === 0) this.isReady = true;
      if (failures.ready >= readinessProbe.failureThreshold) this.isReady = false;
    }
    if (!this.#isKilled) this.problems.push(`it exited with code ${(await child.ended()).code}`);
    this.#isKilled = false;
  }

  async #terminate(child: Child): Promise<void> {
    const { preStop } = this.#container.lifecycle;
    await this.#sleep(preStop.sleep.seconds);
    child.signal("SIGTERM");
    const seconds = this.object.metadata.deletionGracePeriodSeconds - preStop.sleep.seconds;
    const late = setTimeout(() => child.signal("SIGKILL"), seconds * 1000);
    const { code } = await child.ended().finally(() => clearTimeout(late));
    if (code !== 0) this.problems.push(`it answered SIGTERM with exit code ${code}`);
  }

  async #passes({ httpGet: { port, path }, timeoutSeconds }: Json): Promise<boolean> {
    const late = new AbortController();
    const timer = setTimeout(() => late.abort(), timeoutSeconds * 1000);
    const answer = await this.fetch(port, path, { signal: late.signal }).catch(() => undefined);
    clearTimeout(timer);
    return answer !== undefined && answer.status >= 200 && answer.status < 400;
  }

  /** Writes the pod's status if it has changed. While the API server is down, the next call does. */
  async #report(): Promise<void> {
    const { isReady, ip } = this;
    if (isReady === this.#reported) return;
    const lastTransitionTime = new Date().toISOString().replace(/\.\d+/, "");
    const conditions = [{ type: "Ready", status: isReady ? "True" : "False", lastTransitionTime }];
    const status = { phase: "Running", podIP: ip, podIPs: [{ ip }], conditions };
    await this.#context.server.request("PATCH", `${this.#path}/status`, { status })
      .then(() => this.#reported = isReady, () => {});
  }

  #sleep(seconds: number): Promise<void> {
    return delay(seconds * 1000 / haste, undefined, { signal: this.#context.signal });
  }
}
