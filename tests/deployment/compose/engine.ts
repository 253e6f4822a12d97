/**
 * A stand-in for the Docker daemon. It runs the services of a file that `docker-compose config`
 * has normalized, with the containers of tests/harness/pods/. A hosts file replaces Docker's DNS.
 */
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import type { Json } from "../../harness/kube_apiserver.ts";
import { type ContainerSetup, type Image, startContainer } from "../../harness/pods/container.ts";
import type { PodNetwork } from "../../harness/pods/network.ts";
import { Child } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { outputOf } from "../kubernetes/image.ts";

/** Why Compose files cannot be normalized here; undefined if they can. */
export function composeMissing(): string | undefined {
  if (Deno.env.get("PATH")!.split(":").some((it) => existsSync(`${it}/docker-compose`))) return;
  return "there is no `docker-compose`: install docker-compose of conda-forge";
}

/** Validates a Compose file, and returns its normal form. It needs no daemon. */
export async function normalize(folder: string, text: string): Promise<Json> {
  await Deno.writeTextFile(`${folder}/compose.yaml`, text);
  const args = ["--file", `${folder}/compose.yaml`, "config", "--format", "json"];
  const child = new Child("docker-compose", args);
  const file = JSON.parse(await outputOf(child));
  assert.deepEqual(child.stderr, []);
  return file;
}

/** One run of a container. */
export interface Container {
  readonly service: string;
  readonly hostname: string;
  readonly setup: ContainerSetup;
  readonly process: Child;
}

/** The containers and volumes of one project. Use with `await using`. */
export class Engine implements AsyncDisposable {
  readonly network: PodNetwork;
  readonly #file: Json;
  readonly #image: Image;
  readonly #ownedFolders: readonly string[];
  readonly #folder: string;
  readonly #running = new Set<Container>();

  /** @param ownedFolders the folders of the image that belong to its user. */
  constructor(
    network: PodNetwork,
    file: Json,
    image: Image,
    ownedFolders: readonly string[],
    folder: string,
  ) {
    this.network = network;
    this.#file = file;
    this.#image = image;
    this.#ownedFolders = ownedFolders;
    this.#folder = folder;
    Deno.mkdirSync(`${folder}/etc/mycnet`, { recursive: true });
    Deno.writeTextFileSync(`${folder}/etc/nsswitch.conf`, "hosts: files\n");
  }

  /** The running containers of the services whose names start like this. */
  containers(prefix = ""): Container[] {
    return [...this.#running].filter((it) => it.service.startsWith(prefix));
  }

  /** As `up --wait --scale`: starts what is missing, and removes what is too much. */
  async up(scale: Readonly<Record<string, number>> = {}): Promise<void> {
    const services = Object.entries<Json>(this.#file.services);
    const jobs = services.map(([name]) => name).filter((name) =>
      services.some(([, it]) =>
        it.depends_on?.[name]?.condition === "service_completed_successfully"
      )
    );
    for (const job of jobs) {
      const container = this.start(job);
      await outputOf(container.process).finally(() => this.#release(container));
    }
    for (const [name, { deploy }] of services.filter(([name]) => !jobs.includes(name))) {
      const count = scale[name] ?? deploy?.replicas ?? 1;
      await Promise.all(this.containers(name).slice(count).map((it) => this.stop(it)));
      while (this.containers(name).length < count) this.start(name);
    }
    // One at a time, because each check is a process.
    for (const container of this.containers()) await this.#untilHealthy(container);
  }

  /** Starts a container at a new address. Pass a former host name to restart that container. */
  start(service: string, id: string = crypto.randomUUID().slice(-12)): Container {
    const { hostname = id, user, entrypoint, command, environment, read_only } =
      this.#file.services[service];
    const [runAsUser, runAsGroup] = user.split(":");
    const mounts = this.#mountsOf(service);
    const container = {
      command: entrypoint ?? undefined,
      args: command,
      env: Object.entries(environment).map(([name, value]) => ({ name, value })),
      volumeMounts: mounts,
      securityContext: { readOnlyRootFilesystem: read_only },
    };
    const spec = { securityContext: { runAsUser, runAsGroup }, containers: [container] };
    const setup = {
      pod: { metadata: { name: hostname }, spec },
      image: this.#image,
      slot: this.network.take(),
      volumes: new Map(mounts.map(({ name }) => [name, name])),
      root: this.#emptyFolder(0o755, 0),
    };
    const started = { service, hostname, setup, process: startContainer(setup) };
    this.#running.add(started);
    this.#writeHosts();
    return started;
  }

  /** Sends SIGTERM, and asserts a clean exit. */
  async stop(container: Container): Promise<void> {
    container.process.signal("SIGTERM");
    await outputOf(container.process).finally(() => this.#release(container));
  }

  /** Sends SIGKILL. */
  async kill(container: Container): Promise<void> {
    await container.process[Symbol.asyncDispose]();
    this.#release(container);
  }

  /** As `docker volume rm`. */
  removeVolume(name: string): Promise<void> {
    return Deno.remove(`${this.#folder}/volumes/${name}`, { recursive: true });
  }

  /** As `docker compose exec`. Returns what the command prints. */
  exec({ setup }: Container, command: readonly string[]): Promise<string> {
    return outputOf(startContainer(setup, command));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.containers().map((it) => this.kill(it)));
  }

  async #untilHealthy(container: Container): Promise<void> {
    const [form, ...command] = this.#file.services[container.service].healthcheck.test;
    assert.equal(form, "CMD");
    const { pid, stderr } = container.process;
    const hasExited = () => !existsSync(`/proc/${pid}`);
    const check = async () => hasExited() || await this.exec(container, command);
    // Each check starts a process.
    await waitFor(`${container.hostname} to be healthy`, check, () => true, { intervalMs: 1000 });
    if (hasExited()) throw new Error(`${container.hostname} exited:\n${stderr.join("\n")}`);
  }

  /** A service's mounts, each named by its folder on this machine. */
  #mountsOf(service: string): { name: string; mountPath: string; readOnly?: boolean }[] {
    const { volumes, tmpfs, user } = this.#file.services[service];
    const named = volumes.map(({ source, target, read_only }: Json) => {
      const name = `${this.#folder}/volumes/${source}`;
      if (!existsSync(name)) {
        // Docker gives a new volume the owner of the image's folder, or root if there is none.
        const isOwned = this.#ownedFolders.includes(target);
        Deno.mkdirSync(`${this.#folder}/volumes`, { recursive: true });
        Deno.renameSync(
          isOwned ? this.#emptyFolder(0o700, parseInt(user)) : this.#emptyFolder(0o755, 0),
          name,
        );
      }
      return { name, mountPath: target, readOnly: read_only };
    });
    const temporary = tmpfs.map((text: string) => {
      const [, mountPath, mode, uid] = /^(.+):mode=(\d+),uid=(\d+)/.exec(text)!;
      return { name: this.#emptyFolder(parseInt(mode, 8), Number(uid)), mountPath };
    });
    const etc = { name: `${this.#folder}/etc`, mountPath: "/etc", readOnly: true };
    return [etc, ...named, ...temporary];
  }

  #emptyFolder(mode: number, uid: number): string {
    const path = Deno.makeTempDirSync({ dir: this.#folder });
    Deno.chmodSync(path, mode);
    Deno.chownSync(path, uid, 0);
    return path;
  }

  #release(container: Container): void {
    if (this.#running.delete(container)) container.setup.slot[Symbol.dispose]();
    this.#writeHosts();
  }

  /** Only running containers have a name, as in Docker's DNS. */
  #writeHosts(): void {
    const lines = this.containers().map((it) => `${it.setup.slot.ip} ${it.service}\n`);
    Deno.writeTextFileSync(`${this.#folder}/hosts`, `127.0.0.1 localhost\n${lines.join("")}`);
    Deno.renameSync(`${this.#folder}/hosts`, `${this.#folder}/etc/hosts`);
  }
}
