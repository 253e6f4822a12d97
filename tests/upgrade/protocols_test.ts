// Internal services and Raft commands against those of the previous release.
import assert from "node:assert/strict";
import type { MethodDescription } from "../../core/contracts/services.ts";
import { isCode, isTest, readTree } from "../lint/tree.ts";
import type { Protocols } from "./programs/describe_protocols.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const rules = 'see "Changing a protocol" in CONTRIBUTING.md';

/**
 * What was added since the previous release: `<service>@<version>` or `command <kind>`, each with the
 * test file that shows it unused while a member of that release is in the cluster.
 */
const additions: Readonly<Record<string, string>> = {};

/** Optional input fields that the previous release ignores, by `<service>.<method>`. */
const optionalInputs: Readonly<Record<string, string[]>> = {};

/**
 * Old forms that were deleted, as `<service>.<method>` or `command <kind>`. The previous release must
 * have their replacements, and must not send them to a node that has those.
 */
const removals: readonly string[] = [];

function withoutAdditions(service: string, method: MethodDescription): MethodDescription {
  const copy = structuredClone(method);
  const input = copy.input as { properties: Record<string, unknown> };
  for (const field of optionalInputs[`${service}.${method.name}`] ?? []) {
    delete input.properties[field];
  }
  return copy;
}

async function protocolsOf(runtime: Runtime): Promise<Protocols> {
  const child = await runtime.run("describe_protocols.ts");
  return (await child.event<{ protocols: Protocols }>("protocols")).protocols;
}

Deno.test("internal services and Raft commands keep what the previous release relies on", async () => {
  await using previous = await Runtime.of(previousRelease);
  const [before, now] = [await protocolsOf(previous), await protocolsOf(Runtime.current)];
  const added: string[] = [];
  const removed: string[] = [];
  for (const old of before.services) {
    const service = now.services.find(({ name }) => name === old.name);
    assert(service !== undefined && service.version >= old.version, `${old.name}: ${rules}`);
    const kept = service.version === old.version
      ? service.methods
      : service.methods.filter(({ name }) => old.methods.some((it) => it.name === name));
    const remaining = old.methods.filter(({ name }) =>
      service.methods.some((it) => it.name === name)
    );
    for (const method of old.methods) {
      if (!remaining.includes(method)) removed.push(`${old.name}.${method.name}`);
    }
    assert.deepEqual(
      kept.map((it) => withoutAdditions(old.name, it)),
      remaining,
      `The methods of ${old.name} changed: ${rules}`,
    );
    if (service.version > old.version) added.push(`${service.name}@${service.version}`);
  }
  for (const [code, command] of Object.entries(before.commands)) {
    const current = now.commands[Number(code)];
    if (current === undefined) removed.push(`command ${command.kind}`);
    else assert.deepEqual(current, command, `${command.kind} changed: ${rules}`);
  }
  assert.deepEqual(removed, removals, `${removed.join(", ")} is gone: ${rules}`);
  for (const [code, { kind }] of Object.entries(now.commands)) {
    if (!(code in before.commands)) added.push(`command ${kind}`);
  }
  assert.deepEqual(added, Object.keys(additions), `${added.join(", ")} is new: ${rules}`);
  const newCommands = added.filter((it) => it.startsWith("command "));
  assert(
    newCommands.length === 0 || added.some((it) => it.startsWith("mycnet.coordination@")),
    `Members announce new commands by the version of mycnet.coordination: ${rules}`,
  );
  for (const path of Object.values(additions)) {
    await Deno.stat(new URL(`../../${path}`, import.meta.url));
  }
});

Deno.test("every internal service is compared with the previous release", async () => {
  const defined = readTree().filter((it) => isCode(it) && !isTest(it.path))
    .flatMap(({ text }) => [...text.matchAll(/defineService\(\s*"(mycnet\.[^"]+)"/g)])
    .map((match) => match[1]);
  const { services } = await protocolsOf(Runtime.current);
  assert.deepEqual(services.map(({ name }) => name).sort(), defined.sort());
});
