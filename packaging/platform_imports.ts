/**
 * Lets one bundle run on Deno and on Node.js.
 *
 * The sources use Deno's API. Each bundled file that does gets an import of those globals from
 * `#platform`, which package.json maps to the real ones on Deno, and to node_js/ on Node.js.
 */
import { Deno as subset } from "./node_js/mod.ts";

/** The source of `#platform` on Deno. Tests and tracers replace `fetch`, so it is read at each call. */
export const denoPlatform =
  `export const { Deno, PromiseRejectionEvent, Request, Worker } = globalThis;
export const fetch = (input, init) => globalThis.fetch(input, init);
`;

/** How the runtime's code uses each export of `#platform`. */
const uses: Readonly<Record<string, RegExp>> = {
  Deno: /(?<![.\w])Deno\.\w/,
  PromiseRejectionEvent: /\bPromiseRejectionEvent\b/,
  Request: /\bnew Request\(/,
  Worker: /\bnew Worker\(/,
  fetch: /\bawait fetch\(/,
};

/** The members of `Deno` that Node.js never reaches. The code that uses one tests `isDeno` first. */
const denoOnly: Readonly<Record<string, readonly string[]>> = {
  "QUIC": ["QuicEndpoint", "connectQuic"],
  "virtual machines and page tracking": ["Command", "UnsafePointer", "UnsafePointerView", "dlopen"],
  "UDP, which falls back on node:dgram": ["listenDatagram"],
  "Deno's own version, executables and panics": [
    "addSignalListener",
    "exit",
    "mainModule",
    "removeSignalListener",
    "version",
  ],
};

/**
 * The target of the global events, which node_js/global_events.ts sets. It is no import, because
 * the definitions of service.js share a chunk with such code, and must load without the platform.
 */
const eventTarget = '(globalThis[Symbol.for("mycnet.globalEvents")] ?? globalThis)';

/** The code that may run on Node.js. The bundler starts each module with its path in a comment. */
const runtimeModule = /^\/\/ (?:(?:core|plugins|protocols)\/\S+|\w+)\.ts\n/;

/** Returns a bundled file with its import. @throws if it uses a member that Node.js would lack. */
export function withPlatformImport(bundled: string): string {
  const globalEvent = /\bglobalThis\.(?=(?:add|remove)EventListener\b|dispatchEvent\b)/g;
  const modules = bundled.split(/^(?=\/\/ \S+$)/m)
    .map((it) => runtimeModule.test(it) ? it.replace(globalEvent, `${eventTarget}.`) : it);
  const own = modules.filter((it) => runtimeModule.test(it));
  own.forEach(checkMembers);
  const text = modules.join("");
  const names = Object.keys(uses)
    .filter((name) => own.some((it) => uses[name].test(it)) && !declares(text, name));
  return names.length === 0 ? text : `import { ${names.join(", ")} } from "#platform";\n${text}`;
}

/** True if the file has its own `name`. The bundler would have renamed that if it hid a global. */
function declares(bundled: string, name: string): boolean {
  const declaration = `(?:var|class|(?:async )?function) ${name}\\b`;
  const imported = `import \\{[^}]*\\b${name}(?:,|\\s*\\})`;
  return new RegExp(`^(?:${declaration}|${imported})`, "m").test(bundled);
}

function checkMembers(module: string): void {
  const exempt = Object.values(denoOnly).flat();
  const code = module.replace(/^ *\/\*\*.*?\*\//gms, "");
  for (const [use, name, inner] of code.matchAll(/(?<![.\w])Deno\.(\w+)(?:\.(\w+))?/g)) {
    const member: unknown = Reflect.get(subset, name);
    const isPresent = inner !== undefined && typeof member === "object"
      ? inner in member!
      : member !== undefined;
    if (isPresent || exempt.includes(name)) continue;
    const path = module.slice("// ".length, module.indexOf("\n"));
    throw new Error(
      `${path} uses ${use}, which Node.js lacks. Add it to packaging/node_js/mod.ts, or refuse ` +
        "the feature with requireDeno and list the member in packaging/platform_imports.ts.",
    );
  }
}
