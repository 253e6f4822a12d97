/** Builds both Dockerfiles with a real Docker engine, once for all tests of a run. */
import {
  makeBaseImages,
  type PackageCaches,
  startDocker,
} from "../../harness/containers/docker.ts";
import { Sandbox } from "../../harness/containers/sandbox.ts";
import type { TempFolder } from "../../harness/processes.ts";
import { sharedFolder } from "../../harness/shared_folder.ts";
import { denoVersion } from "../../../cli/new/template.ts";
import { editJson, Shell } from "../package/fixture.ts";
import { sharedBuild, tarballName } from "../package/npm_fixture.ts";
import { Guide } from "./guides.ts";

/** The images and the project from which they were built. Use with `await using`. */
export interface Images extends AsyncDisposable {
  /**
   * An archive of `docker save`. It has the repository's `mycnet`, `pause:1`, and the project's
   * `shop`, `shop:1`, `shop:2`, `example.com/shop:1` and `example.com/shop:2`.
   */
  readonly archive: string;
  /** The folder of the project, which has installed the npm package. Do not write to it. */
  readonly project: string;
}

export async function sharedImages(): Promise<Images> {
  const folder: TempFolder = await sharedFolder("images", build);
  return {
    archive: `${folder.path}/images.tar`,
    project: `${folder.path}/shop`,
    [Symbol.asyncDispose]: () => folder[Symbol.asyncDispose](),
  };
}

/** Gives a sandbox a project folder of its own to print manifests in, and returns its path. */
export async function checkOutProject(sandbox: Sandbox, { project }: Images): Promise<string> {
  await sandbox.run(`mkdir shop && ln -s ${project}/node_modules shop && cp ${project}/*.* shop`);
  return `${sandbox.home}/shop`;
}

async function build(folder: string): Promise<void> {
  await using packed = await sharedBuild();
  const clone = `${packed.path}/clone`;
  const project = `${folder}/shop`;
  const caches = await createProject(folder, `${packed.path}/${tarballName}`, clone);

  await using sandbox = await Sandbox.start();
  await startDocker(sandbox);
  await makeBaseImages(sandbox, caches);
  // Only BuildKit reads Dockerfile.dockerignore.
  await sandbox.run(`DOCKER_BUILDKIT=1 ${Guide.page("production").command("docker build")}`, clone);
  // With BuildKit, the `syntax` line of this Dockerfile would pull an image.
  await sandbox.run(Guide.dockerfile(`${project}/Dockerfile`).command("docker build"), project);
  await sandbox.run(Guide.page("compose").command("docker build"), project);
  await sandbox.run(`
    printf 'FROM shop:1\\nENV RELEASE=2\\n' | docker build --tag shop:2 -
    docker tag shop:1 example.com/shop:1
    docker tag shop:2 example.com/shop:2
    docker save --output ${folder}/images.tar mycnet pause shop example.com/shop`);
}

/** Creates the project, and fetches the packages of both builds, which have no network. */
async function createProject(
  folder: string,
  tarball: string,
  clone: string,
): Promise<PackageCaches> {
  const caches = `${folder}/caches`;
  const project = `${folder}/shop`;
  const shell = new Shell({ NPM_CONFIG_CACHE: `${caches}/npm`, DENO_DIR: `${caches}/deno` });
  const deno = Deno.execPath();
  await shell.run([deno, "cache", "--frozen", "mod.ts", "plugins/catalog/mod.ts"], clone);
  await shell.run([deno, "run", "-A", "mod.ts", "new", project, "--from", tarball], clone);
  await shell.run(["npm", "ci", "--omit=dev"], project); // It asks for more than an install does.
  const global = ["--global", `--prefix=${folder}/global`];
  await shell.run(["npm", "install", ...global, `deno@${denoVersion}`], folder);

  await Deno.copyFile(new URL("./app.ts", import.meta.url), `${project}/app.ts`);
  const services = ["greeter", "sleeper", "counter", "cache"];
  const gateway = { bindAddress: "0.0.0.0:8080", insecure: true, services, anonymous: services };
  // Longer than the 10 s that Docker gives a container by default.
  const drainTimeout = "15s";
  await editJson(`${project}/deno.json`, (config) => {
    config.mycnet.plugins = {
      "public-gateway": { ...gateway, drainTimeout },
      "services": { drainTimeout },
    };
  });
  return {
    folder: caches,
    registry: await shell.run(["npm", "config", "get", "registry"], folder),
  };
}
