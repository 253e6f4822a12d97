/** Builds what the Dockerfile of a new project builds, as far as that is possible without Docker. */
import assert from "node:assert/strict";
import type { Image } from "../../harness/pods/container.ts";
import { type Child, rootPath, startDeno, startMycnet } from "../../harness/processes.ts";

/** Runs a program to its end, and returns what it printed. */
export async function outputOf(program: Child): Promise<string> {
  await using child = program;
  assert.ok((await child.ended()).success, child.stderr.join("\n"));
  return child.stdout.join("\n");
}

/** Creates a project with app.ts and a public gateway in `folder`, and returns its image. */
export async function buildImage(folder: string): Promise<Image> {
  const project = `${folder}/shop`;
  await outputOf(startMycnet(["new", project]));
  await Deno.copyFile(new URL("./app.ts", import.meta.url), `${project}/app.ts`);
  const config = JSON.parse(await Deno.readTextFile(`${project}/deno.json`));
  const services = ["greeter", "counter"];
  config.mycnet.plugins = {
    "public-gateway": {
      bindAddress: "0.0.0.0:8080",
      insecure: true,
      services,
      anonymous: services,
    },
  };
  await Deno.writeTextFile(`${project}/deno.json`, JSON.stringify(config));
  // The repository's lock file lets the project resolve its packages without a registry.
  const { workspace: _, ...lock } = JSON.parse(await Deno.readTextFile(`${rootPath}deno.lock`));
  await Deno.writeTextFile(`${project}/deno.lock`, JSON.stringify(lock));
  await outputOf(startDeno(["cache", "main.ts"], { cwd: project }));

  const dockerfile = await Deno.readTextFile(`${project}/Dockerfile`);
  assert.match(dockerfile, /^USER 10001:10001$/m);
  const { denoDir } = JSON.parse(await outputOf(startDeno(["info", "--json"])));
  const { NPM_CONFIG_REGISTRY } = Deno.env.toObject();
  return {
    folders: [project, rootPath, denoDir],
    workingDir: project,
    entrypoint: JSON.parse(/^ENTRYPOINT (.*)$/m.exec(dockerfile)![1]),
    env: {
      DENO_DIR: denoDir,
      DENO_NO_UPDATE_CHECK: "1",
      // The cache is laid out by registry.
      ...NPM_CONFIG_REGISTRY && { NPM_CONFIG_REGISTRY },
    },
  };
}
