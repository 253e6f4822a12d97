/** Reads the keys for S3 from files or the environment. */
import { MycnetError, unquote } from "../../../../core/mod.ts";
import { readSecret } from "../../http/client.ts";
import { type KeyFiles, keyPaths, type ReadEnv, variables } from "./config.ts";

/** The keys that sign a request. */
export interface Credentials {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken: string | undefined;
}

/** Takes all keys from the files if any is configured, so that two sets are never mixed. */
export async function readCredentials(
  files: KeyFiles,
  env: ReadEnv,
  baseDir: string,
): Promise<Credentials> {
  const usesFiles = keyPaths(files).length > 0;
  const read = async (key: keyof Credentials): Promise<string | undefined> => {
    const field = usesFiles ? `s3.${key}Path` : variables[key][0];
    const path = files[`${key}Path`];
    const text = usesFiles
      ? await readSecret({ fields: [field, field], path, env: undefined, baseDir })
      : env(field);
    const value = unquote(text ?? "");
    // The error for an invalid header would quote the key.
    if (/^[ -~]*$/.test(value)) return value || undefined;
    throw new MycnetError("config_invalid", `${field}: must be one line of ASCII characters`);
  };
  const accessKeyId = await read("accessKeyId");
  const secretAccessKey = await read("secretAccessKey");
  if (accessKeyId === undefined || secretAccessKey === undefined) {
    const [missing] = accessKeyId === undefined ? variables.accessKeyId : variables.secretAccessKey;
    throw new MycnetError("config_invalid", `S3 needs keys, and ${missing} is not set`, {
      remedy: "Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or s3.accessKeyIdPath and " +
        "s3.secretAccessKeyPath. For a role, provide s3Credentials.",
    });
  }
  return { accessKeyId, secretAccessKey, sessionToken: await read("sessionToken") };
}

/** Removes the keys from a text that a store has sent. */
export function withoutCredentials(text: string, credentials: Credentials): string {
  const secrets = Object.values(credentials).filter((it) => it !== undefined);
  // The longest first, because one may contain another.
  secrets.sort((a, b) => b.length - a.length);
  return secrets.reduce((rest, secret) => rest.replaceAll(secret, "(hidden)"), text);
}
