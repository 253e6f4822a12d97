/** The files of a new project. */
import { stopSecondsOf } from "../manifest/drain.ts";
import { linkKeys, zodVersion } from "./link.ts";

/** How the project depends on the runtime. */
export type Dependency =
  /** Through package.json, with this specifier. */
  | { readonly npm: string }
  /** Through the `links` of deno.json, to the clone at this path, relative to the project. */
  | { readonly link: string };

/** The version of Deno that the npm package brings. */
export const denoVersion = "2.9.6";

/** Deno in an npm script. For a bare `deno`, `deno task` would run npm's executable as JavaScript. */
export const installedDeno = "npx deno";

/** Where npm keeps Deno's executable, which a compiled program or an image does not need again. */
const denoFolders = ["node_modules/.bin", "node_modules/deno", "node_modules/@deno"];

/** The files by their names. @param name the project's name, valid for npm and Docker. */
export function projectFiles(name: string, dependency: Dependency): Record<string, string> {
  const common = {
    "app.ts": app,
    "app_test.ts": appTest,
    "main.ts": main,
    ".gitignore": ".mycnet/\nnode_modules/\ndist/\n.env\n*.backup\n",
    ".dockerignore": ".git\n**/.mycnet\n**/node_modules\ndist\n.env\n**/*.backup\n",
    "Dockerfile": dockerfile(name, dependency),
  };
  // It opens no port until the project has something to publish.
  const gateway = { listen: false, services: [] };
  const config = {
    unstable: ["net", "no-legacy-abort"],
    exclude: ["dist"],
    test: { permissions: { all: true } },
    mycnet: { plugins: { "public-gateway": gateway } },
  };
  const tasks = (mycnet: string, deno: string, compileFlags: string) => ({
    dev: `${mycnet} init --if-missing && ${mycnet} node --watch --env-file-if-exists=.env app.ts`,
    cluster: `${mycnet} dev --watch --env-file-if-exists=.env app.ts`,
    test: `${deno} test -P`,
    compile: `${deno} compile --allow-all ${compileFlags} --output dist/${name} main.ts`,
  });
  if ("link" in dependency) {
    const mycnet = "deno run --allow-all @mycnet/runtime";
    const all = { mycnet, ...tasks(mycnet, "deno", "--exclude-unused-npm") };
    return {
      ...common,
      "deno.json": json({ ...linkKeys(dependency.link), tasks: all, ...config }),
    };
  }
  return {
    ...common,
    "deno.json": json(config),
    "package.json": json({
      name,
      private: true,
      type: "module",
      scripts: tasks("mycnet", installedDeno, denoFolders.map((it) => `--exclude ${it}`).join(" ")),
      dependencies: { "@mycnet/runtime": dependency.npm, "zod": `^${zodVersion}` },
      devDependencies: { "@types/node": "^24" },
    }),
  };
}

/** Formats a JSON file. */
export function json(value: unknown): string {
  // Arrays on one line if they fit, as `deno fmt` has them.
  const text = JSON.stringify(value, null, 2).replace(
    /^.*\[\n[^\]]*\n *\],?/gm,
    (lines) => {
      const line = lines.replace(/,\n */g, ", ").replace(/\n */g, "");
      return line.length <= 80 ? line : lines;
    },
  );
  return `${text}\n`;
}

const app = `import { defineService, type Node } from "@mycnet/runtime";
import { z } from "zod";

export const greeter = defineService("greeter", {
  version: 1,
  methods: {
    hello: { input: z.string(), output: z.string(), idempotent: true },
  },
});

/** Runs on every node, once the node has started. */
export default function app(node: Node): void {
  node.serve(greeter, { hello: (name) => \`Hello, \${name}, from \${node.id}\` }, {
    // Decides on a gateway's requests, once deno.json publishes the service.
    authorize: () => true,
  });
}
`;

const appTest = `import { createTestCluster } from "@mycnet/runtime/testing";
import assert from "node:assert/strict";
import app, { greeter } from "./app.ts";

Deno.test("a call on one node is answered by the node that serves it", async () => {
  await using cluster = await createTestCluster(2);
  const [server, caller] = cluster.nodes;
  app(server);

  const greeting = await caller.client(greeter).hello("Ada");
  assert.equal(greeting, "Hello, Ada, from node-1");
});
`;

const main = `// The mycnet command line with this application built in. The compile task
// makes one executable of it, and the Dockerfile runs it.
import { runCommandLine } from "@mycnet/runtime/cli";
import app from "./app.ts";

await runCommandLine({ app, plugins: [] });
`;

/** The first lines of the Dockerfile, which say how to use it. */
function dockerInstructions(name: string, dependency: Dependency): string {
  const isLinked = "link" in dependency;
  const context = isLinked ? ` --build-context mycnet=${JSON.stringify(dependency.link)}` : "";
  const runner = isLinked ? "deno task" : "npx";
  const start = `docker run --detach --name ${name} --network host --volume ${name}:/app/.mycnet \\
#     --init --stop-timeout ${
    stopSecondsOf({})
  } --restart on-failure --env MYCNET_SUPERVISED=1 ${name}`;
  return `# syntax=docker/dockerfile:1
#
#   docker build${context} --tag ${name} .
#
# The first node:
#   docker run --rm --volume ${name}:/app/.mycnet ${name} init --id first
#   ${start}
#
# Another machine, with a token from \`docker exec ${name} mycnet invite\`:
#   docker run --rm --network host --volume ${name}:/app/.mycnet ${name} join <token>
#   ${start} \\
#     node --seed <address of the first>:7000
#
# The stop timeout lets a node drain. Raise it by as much as you raise a drainTimeout in deno.json.
#
# On Kubernetes, after pushing the image:
#   ${runner} mycnet manifest kubernetes --image <image> | kubectl apply -f -
#
# With Docker Compose:
#   ${runner} mycnet manifest compose --image ${name} > compose.yaml
#   docker compose up --detach --wait`;
}

function dockerfile(name: string, dependency: Dependency): string {
  const isLinked = "link" in dependency;
  // From /app, the link leads to where the same relative path ends.
  const clone = isLinked ? JSON.stringify([".", `/app/${dependency.link}`]) : "";
  const install = isLinked
    ? `RUN npm install --global deno@${denoVersion} \\
  && cp "$(deno eval 'console.log(Deno.execPath())')" /deno
COPY --from=mycnet --exclude=.git --exclude=**/.mycnet --exclude=**/node_modules ${clone}`
    : `RUN npm ci --omit=dev \\
  && cp "$(npx deno eval 'console.log(Deno.execPath())')" /deno \\
  && rm -r ${denoFolders.join(" ")}`;
  return `${dockerInstructions(name, dependency)}
FROM node:22-bookworm AS build
WORKDIR /app
COPY . .
${install}
RUN DENO_DIR=/deno-dir /deno cache main.ts

FROM debian:bookworm-slim
# A new volume gets the owner of the folder that it is mounted on.
RUN groupadd --gid 10001 app && useradd --system --uid 10001 --gid app app \\
  && install --directory --owner app --mode 0700 /app /app/.mycnet \\
    /etc/mycnet /var/lib/mycnet-ca /var/lib/mycnet-join
# For \`docker exec\` and \`kubectl exec\`, which do not use the entry point.
RUN printf '#!/bin/sh\\nexec deno run --cached-only --allow-all /app/main.ts "$@"\\n' \\
    > /usr/local/bin/mycnet \\
  && chmod 755 /usr/local/bin/mycnet
COPY --from=build /deno /usr/local/bin/deno
COPY --from=build --chown=app /deno-dir /deno-dir
COPY --from=build --chown=app /app /app
${
    isLinked
      ? `COPY --from=build ${JSON.stringify(Array(2).fill(`/app/${dependency.link}`))}\n`
      : ""
  }\
ENV DENO_DIR=/deno-dir DENO_NO_UPDATE_CHECK=1
# Enable these for \`docker run --memory 512m\`. \`mycnet manifest\` sets them for its own limit.
#ENV DENO_V8_FLAGS=--max-old-space-size=512,--max-semi-space-size=8,--heap-growing-percent=30
#ENV MALLOC_ARENA_MAX=1 MALLOC_MMAP_THRESHOLD_=131072
# Numeric, so that Kubernetes can verify that it is not root.
USER 10001:10001
WORKDIR /app
# Keys and everything else that must survive a restart.
VOLUME /app/.mycnet
# Links and gossip. The admin endpoint stays on loopback.
EXPOSE 7000 7946/tcp 7946/udp
HEALTHCHECK --interval=15s --timeout=5s --start-period=20s \\
  CMD ["deno", "eval", "Deno.env.set('NO_PROXY', '127.0.0.1'); Deno.exit((await fetch('http://127.0.0.1:7080/livez')).ok ? 0 : 1)"]
ENTRYPOINT ["deno", "run", "--cached-only", "--allow-all", "main.ts"]
CMD ["node"]
`;
}
