/** A node and its command line work with files as editors and shells save them. */
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { readToken } from "../../../plugins/shared/http/token_files.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { readCredentials } from "../../../plugins/shared/certificates/credentials.ts";
import { clusterPaths, nodePaths } from "../../../plugins/shared/storage/state_files.ts";
import { findConfig, readConfig } from "../../../core/node/config/file.ts";
import { formatKey } from "../../../plugins/cluster/membership/swim/key_text.ts";
import { loadKeys } from "../../../plugins/cluster/membership/swim/keys.ts";
import { testAuthority } from "../../harness/test_ca.ts";
import { tempFolder } from "../../harness/processes.ts";
import { savedForms } from "../../harness/text_encodings.ts";

Deno.test("a configuration and a token are read alike in every saved form", async () => {
  await using folder = await tempFolder();
  const [config, token] = [`${folder.path}/deno.json`, `${folder.path}/token`];
  for (const [form, save] of Object.entries(savedForms)) {
    await Deno.writeFile(config, save('// ours\n{ "mycnet": { "rack": "Zürich" } }\n'));
    assert.deepEqual((await findConfig(undefined, folder.path))?.value, { rack: "Zürich" }, form);
    await Deno.writeFile(token, save('"0123456789abcdef"\n'), { mode: 0o600 });
    assert.equal(await readToken(createHost(), token), "0123456789abcdef", form);
  }
});

Deno.test("a configuration in another encoding is refused with its name and the cause", async () => {
  await using folder = await tempFolder();
  const texts = { latin1: '{ "mycnet": { "rack": "Zürich" } }', utf16le: '{ "mycnet": {} }' };
  const causes = {
    latin1: /deno\.json is not valid UTF-8 \(line 1\)/,
    utf16le: /deno\.json has NUL bytes, as UTF-16 without a byte order mark/,
  };
  for (const [encoding, message] of Object.entries(causes)) {
    const bytes = Buffer.from(texts[encoding], encoding);
    await Deno.writeFile(`${folder.path}/deno.json`, bytes);
    await assert.rejects(findConfig(undefined, folder.path), {
      code: "config_unreadable",
      message,
    });
  }
});

Deno.test("a deeply nested configuration with a comment is refused as too deep", async () => {
  await using folder = await tempFolder();
  const path = `${folder.path}/deno.json`;
  await Deno.writeTextFile(path, `// ours\n{ "mycnet": ${"[".repeat(10_000)}`);
  await assert.rejects(readConfig(path), /deno\.json: nested more than 256 levels deep/);
});

Deno.test("certificates and keys are read alike in every saved form", async () => {
  await using authority = await testAuthority(["a"]);
  const clean = await authority.credentials("a");
  const { certificate: certPath, privateKey: keyPath } = nodePaths(authority.stateDir, "a");
  const caCertPath = clusterPaths(authority.stateDir).authority;
  for (const [form, save] of Object.entries(savedForms)) {
    await Deno.writeFile(certPath, save(clean.certificate));
    await Deno.writeFile(keyPath, save(clean.privateKey));
    await Deno.writeFile(caCertPath, save(clean.authorities));
    assert.deepEqual(await readCredentials({ certPath, keyPath, caCertPath }), clean, form);
  }
});

Deno.test("a keyring is read in every saved form, and a damaged one is never quoted", async () => {
  await using folder = await tempFolder();
  const keyringPath = `${folder.path}/keyring`;
  const folders = { stateDir: folder.path, baseDir: folder.path };
  const load = () => loadKeys({ insecure: false, keyringPath }, folders, createHost());
  const key = formatKey(Uint8Array.from({ length: 32 }, (_, i) => 200 - 5 * i));
  for (const [form, save] of Object.entries(savedForms)) {
    await Deno.writeFile(keyringPath, save(`["${key}"]\n`), { mode: 0o600 });
    assert.deepEqual((await load()).keys.map(formatKey), [key], form);
  }
  for (const text of [key, `["${key}",,]`, `['${key}']`, `["${key}`]) {
    await Deno.writeTextFile(keyringPath, text);
    await assert.rejects(load(), ({ message }: Error) => {
      assert.match(message, /keyring:.*expected a JSON array of base64 keys/);
      return ![key.slice(0, 6), key.slice(-7)].some((it) => message.includes(it));
    });
  }
});
