/** The files of a new plugin package. */
import { didYouMean, MycnetError } from "../../core/mod.ts";
import balancer from "./templates/balancer.ts" with { type: "text" };
import discovery from "./templates/discovery.ts" with { type: "text" };
import memoryExchange from "./templates/memory_exchange.ts" with { type: "text" };
import sporeExchange from "./templates/spore_exchange.ts" with { type: "text" };
import transport from "./templates/transport.ts" with { type: "text" };
import { linkKeys, zodVersion } from "./link.ts";
import { denoVersion, type Dependency, installedDeno, json } from "./template.ts";

/** The template of one kind of plugin. */
export interface PluginTemplate {
  /** The plugin's source, in which it is named "example". */
  readonly source: string;
  readonly suite: string;
  /** The options of the suite in its test, as source text. */
  readonly testOptions?: string;
  /** Returns the entries of `mycnet.plugins` that put it to use. */
  plugins(name: string, use: string): object;
  /** A paragraph for the README, after those entries. */
  readonly note: string;
}

const wsVersion = "8.23.4";

const folderConfig = '{ folder: "shared", intervalMs: 50 }';

const inFolder = {
  testOptions: `{ config: ${folderConfig} }`,
  plugins: (name: string, use: string) => ({ [name]: { use, config: { folder: "../shared" } } }),
};

const templates: Readonly<Record<string, PluginTemplate>> = {
  "transport": {
    source: transport,
    suite: "transportConformance",
    plugins: (name, use) => ({ [name]: { use, config: { bindAddress: "0.0.0.0:7100" } } }),
    note: "A client node leaves out `config`, and has a seed such as `ws://oak:7100`. To replace " +
      'TLS links, add `"tls": false`, and declare `file`, `raft` and `swim` where you need them.',
  },
  "discovery": {
    ...inFolder,
    source: discovery,
    suite: "discoveryConformance",
    note: "Nodes that share the folder find each other without seeds, so you may add " +
      '`"static": false`.',
  },
  "balancer": {
    source: balancer,
    suite: "balancerConformance",
    plugins: (name, use) => ({ [name]: { use }, services: { balancer: name } }),
    note: "Only the calling nodes need it. `mycnet route <service> --explain` shows its costs. " +
      'You may add `"adaptive": false` and `"round_robin": false`.',
  },
  "spore-exchange": {
    ...inFolder,
    source: sporeExchange,
    suite: "sporeExchangeConformance",
    testOptions: `{\n  config: ${folderConfig},\n  replacesGossip: true,\n}`,
    note: "`mycnet spores` lists it under the latent tier. Once every node runs it, " +
      '`"latent": false` switches off the built-in gossip.',
  },
  "memory-exchange": {
    source: memoryExchange,
    suite: "memoryExchangeConformance",
    plugins: (_name, use) => ({ "memory-exchange": { use }, "replication": {} }),
    note:
      "That id replaces the built-in exchange. Every node that holds memory needs the same one.",
  },
};

/** Returns the template of a kind. @throws `usage`. */
export function pluginTemplate(kind: string): PluginTemplate {
  if (Object.hasOwn(templates, kind)) return templates[kind];
  const kinds = Object.keys(templates);
  const message = `--plugin: unknown kind ${JSON.stringify(kind)}${didYouMean(kind, kinds)}`;
  throw new MycnetError("usage", message, { remedy: `The kinds are ${kinds.join(", ")}.` });
}

/** Returns the files by their names. */
export function pluginFiles(
  template: PluginTemplate,
  name: string,
  dependency: Dependency,
): Record<string, string> {
  const { suite, testOptions } = template;
  const source = template.source.replaceAll('"example"', JSON.stringify(name));
  const config = {
    unstable: ["net", "no-legacy-abort"],
    exclude: ["dist"],
    fmt: { lineWidth: 100 },
    test: { permissions: { all: true }, sanitizeOps: true, sanitizeResources: true },
  };
  const test = "deno test -P";
  const common = {
    "plugin_test.ts": `import { ${suite} } from "@mycnet/runtime/testing";\n` +
      'import plugin from "./plugin.ts";\n\n' +
      `${suite}(plugin${testOptions ? `, ${testOptions}` : ""});\n`,
    "README.md": readme(template, name, dependency),
    ".gitignore": "node_modules/\ndist/\n/*.tgz\n",
  };
  if ("link" in dependency) {
    const scripts = { test: `npx -y deno@${denoVersion} task test` };
    return {
      // Another project loads this file with its own import map.
      "plugin.ts": source.replace('from "ws"', `from "npm:ws@${wsVersion}"`),
      ...common,
      "deno.json": json({
        ...linkKeys(dependency.link),
        tasks: { test },
        nodeModulesDir: "none",
        ...config,
      }),
      "package.json": json({ name, private: true, type: "module", scripts }),
    };
  }
  return {
    "plugin.ts": source,
    ...common,
    "deno.json": json(config),
    "package.json": json({
      name,
      version: "0.1.0",
      type: "module",
      // Deno loads no TypeScript from node_modules.
      exports: "./dist/plugin.js",
      files: ["dist"],
      scripts: {
        test: `${installedDeno} test -P`,
        prepare: `${installedDeno} bundle --packages external --output dist/plugin.js plugin.ts`,
      },
      dependencies: source.includes('from "ws"') ? { ws: `^${wsVersion}` } : {},
      peerDependencies: { "@mycnet/runtime": "*", "zod": `^${zodVersion}` },
      // So that npm never looks for the runtime in a registry.
      peerDependenciesMeta: { "@mycnet/runtime": { optional: true } },
      devDependencies: {
        "@mycnet/runtime": dependency.npm,
        "@types/node": "^24",
      },
    }),
  };
}

function readme(
  { source, plugins, note }: PluginTemplate,
  name: string,
  dependency: Dependency,
): string {
  const isLinked = "link" in dependency;
  const entries = Object.entries(plugins(name, isLinked ? `../${name}/plugin.ts` : `npm:${name}`))
    .map(([id, it]) => `    "${id}": ${JSON.stringify(it, null, 1).replace(/\n */g, " ")}`);
  const install = `\`\`\`sh
npm pack   # here
npm install ../${name}/${name}-0.1.0.tgz   # in a mycnet project
\`\`\`

`;
  const runtime = isLinked ? dependency.link : "node_modules/@mycnet/runtime";
  return `# ${name}

A mycnet plugin. ${/summary: "(.*)"/.exec(source)![1]}

## Test it

\`npm test\` checks \`plugin.ts\` against the rules of its contract, which are in
\`${runtime}/docs/guides/plugins.md\`.

## Use it

${isLinked ? "" : install}Add it to the project's \`deno.json\`:

\`\`\`jsonc
"mycnet": {
  "plugins": {
${entries.join(",\n")}
  }
}
\`\`\`

${note}
`;
}
