/** Calls through the public gateways of the pods, as clients of the gateway's Service make them. */
import assert from "node:assert/strict";
import { setTimeout as delay } from "node:timers/promises";
import type { Json } from "../../harness/kube_apiserver.ts";
import type { PodCluster } from "../../harness/pods.ts";
import type { RunningPod } from "../../harness/pods/pod.ts";

/** Calls a method through one pod's gateway. @throws unless the call succeeds. */
export async function call(pod: RunningPod, method: string, input: unknown): Promise<Json> {
  // Thirteen nodes on two busy cores can miss the default deadline.
  const headers = { "content-type": "application/json", "mycnet-timeout": "45s" };
  const init = { method: "POST", headers, body: JSON.stringify(input) };
  const { status, body } = await pod.fetch("gateway", `/services/${method}`, init);
  assert.equal(status, 200, `${method} through ${pod.name}: ${status} ${body}`);
  return JSON.parse(body);
}

/** Greets and counts without retries, through each ready pod in turn, until it is finished. */
export class Load implements AsyncDisposable {
  /** The workers that have answered. */
  readonly servers: Set<string> = new Set();
  readonly #failures: string[] = [];
  readonly #running: Promise<unknown>;
  #isStopped = false;

  constructor(cluster: PodCluster) {
    const key = crypto.randomUUID();
    let count = 0;
    this.#running = Promise.all([
      this.#repeat(cluster, async (pod) => {
        this.servers.add(await call(pod, "greeter/hello", "Ada"));
      }),
      this.#repeat(cluster, async (pod) => {
        assert.equal(await call(pod, `counter/add?key=${key}`, 1), ++count);
      }),
    ]);
  }

  get hasFailed(): boolean {
    return this.#failures.length > 0;
  }

  /** Stops, and asserts that calls were made and none failed. */
  async finish(): Promise<void> {
    await this[Symbol.asyncDispose]();
    assert.deepEqual(this.#failures, []);
    assert.ok(this.servers.size > 0);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isStopped = true;
    await this.#running;
  }

  async #repeat(cluster: PodCluster, once: (pod: RunningPod) => Promise<void>): Promise<void> {
    for (let turn = 0; !this.#isStopped && this.#failures.length < 5; turn++) {
      const ready = cluster.pods().filter((it) => it.isReady && !it.isTerminating);
      await once(ready[turn % ready.length]).catch((error) => this.#failures.push(`${error}`));
      await delay(75);
    }
  }
}
