/**
 * `--env-file`, in the format and with the precedence of Node's option: the environment overrides
 * the files, and a later file overrides an earlier one.
 */
import { resolve } from "node:path";
import { parseEnv } from "node:util";
import { MycnetError, readEnv, readTextSync, textOf } from "../core/mod.ts";
import type { OptionValues } from "./command.ts";
import type { CliIo } from "./io.ts";

/** The options of the commands that run nodes. */
export const envFileOptions = {
  "env-file": {
    type: "string",
    multiple: true,
    value: "FILE",
    description: "Set this file's variables, unless they are set. May be repeated.",
  },
  "env-file-if-exists": {
    type: "string",
    multiple: true,
    value: "FILE",
    description: "The same for a file that may be missing.",
  },
} as const;

type EnvFileValues = OptionValues<typeof envFileOptions>;

/** Returns the absolute paths of the files. */
export function envFilePaths(io: CliIo, options: EnvFileValues): string[] {
  return [...options["env-file-if-exists"], ...options["env-file"]].map((it) =>
    resolve(io.cwd, it)
  );
}

/** Adds the files' variables to the environment of this process. @throws `usage`. */
export function loadEnvFiles(io: CliIo, options: EnvFileValues): void {
  for (const [name, value] of variablesOf(io, options)) {
    if (readEnv(name) === undefined) Deno.env.set(name, value);
  }
}

/**
 * Returns I/O that also has the files' variables, for the parent of nodes. Its children must not
 * inherit them, or a restarted node would keep the old values.
 * @throws `usage`.
 */
export function withEnvFiles(io: CliIo, options: EnvFileValues): CliIo {
  const variables = variablesOf(io, options);
  const env = (name: string): string | undefined =>
    io.env(name) ?? (variables.get(name) || undefined);
  return Object.assign(Object.create(io), { env });
}

function variablesOf(io: CliIo, options: EnvFileValues): Map<string, string> {
  const texts = [
    ...options["env-file-if-exists"].map((it) => readEnvFile(resolve(io.cwd, it), false)),
    ...options["env-file"].map((it) => readEnvFile(resolve(io.cwd, it), true)),
  ];
  return new Map(texts.flatMap((it) => Object.entries(parseEnv(it) as Record<string, string>)));
}

function readEnvFile(path: string, isRequired: boolean): string {
  try {
    return readTextSync(path, { code: "usage" }).replaceAll(/\r\n?/g, "\n");
  } catch (cause) {
    if (cause instanceof MycnetError) throw cause;
    if (!(cause instanceof Deno.errors.NotFound)) {
      throw new MycnetError("usage", `--env-file: ${path} cannot be read: ${textOf(cause)}`, {
        cause,
      });
    }
    if (!isRequired) return "";
    throw new MycnetError("usage", `--env-file: ${path} does not exist`, {
      remedy: "Create the file, or use --env-file-if-exists.",
    });
  }
}
