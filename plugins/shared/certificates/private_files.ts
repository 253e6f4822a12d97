/** Keeps configured credential files out of shared folders. */
import { resolve } from "node:path";
import { type Needs, privatePaths, type Scope } from "../../../core/mod.ts";

/** The fields of a configuration that name credential files. */
export const credentialFields = ["certPath", "keyPath", "caCertPath"] as const;

type CredentialConfig = {
  readonly [Field in typeof credentialFields[number]]?: string | undefined;
};

/** Returns a function that lists a configuration's files as private. Earlier ones stay listed. */
export function credentialHider(
  scope: Pick<Scope<unknown, Needs>, "contribute">,
  baseDir: string,
): (config: CredentialConfig) => void {
  const hidden = new Set<string>();
  return (config) => {
    for (const path of credentialFields.map((it) => config[it])) {
      if (path === undefined || hidden.has(path)) continue;
      hidden.add(path);
      scope.contribute(privatePaths, resolve(baseDir, path));
    }
  };
}
