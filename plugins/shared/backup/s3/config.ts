/** The `s3` settings of backups and seed files. What they leave out comes from the `AWS_*` variables. */
import { z } from "zod";
import { boundedInt, nonEmptyString, type Permissions } from "../../../../core/mod.ts";

/** Returns the value of an environment variable. */
export type ReadEnv = (name: string) => string | undefined;

/** The variables that stand in for each setting. The first that is set counts. */
export const variables = {
  endpoint: ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"],
  region: ["AWS_REGION", "AWS_DEFAULT_REGION"],
  insecure: ["MYCNET_S3_INSECURE"],
  accessKeyId: ["AWS_ACCESS_KEY_ID"],
  secretAccessKey: ["AWS_SECRET_ACCESS_KEY"],
  sessionToken: ["AWS_SESSION_TOKEN"],
} as const;

export const regionPattern: RegExp = /^[\w-]{1,64}$/;
export const regionRule = "must be the name of a region, such as eu-west-1";
export const endpointRule =
  "must be an https:// or http:// URL without credentials or a query, such as https://s3.example.com";

/** True if the text follows {@linkcode endpointRule}. */
export function isEndpoint(text: string): boolean {
  const url = URL.parse(text);
  if (url === null || !/^https?:$/.test(url.protocol)) return false;
  return url.username + url.password + url.search + url.hash === "";
}

const path = nonEmptyString().optional();

/** The schema. Keys are named by their files, so that no view of the configuration has them. */
export const s3Config = z.strictObject({
  endpoint: z.string().refine(isEndpoint, endpointRule).optional()
    .describe("The store's URL. Default: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, or Amazon S3."),
  region: z.string().regex(regionPattern, regionRule).optional()
    .describe("The bucket's region. Default: AWS_REGION, AWS_DEFAULT_REGION, or us-east-1."),
  accessKeyIdPath: path.describe("A file with the access key id. Default: AWS_ACCESS_KEY_ID."),
  secretAccessKeyPath: path.describe("A file with the secret key. Default: AWS_SECRET_ACCESS_KEY."),
  sessionTokenPath: path.describe("A file with the session token of the keys in those files."),
  pathStyle: z.boolean().optional()
    .describe("Puts the bucket in the URL's path, not its host. Default: true with an endpoint."),
  insecure: z.boolean().optional()
    .describe("Allows http:// to another machine. Default: true if MYCNET_S3_INSECURE is true."),
  partSizeMiB: boundedInt(5, 1024).default(16)
    .describe("The size of an upload's parts. A backup may have 10,000 of them."),
  serverSideEncryption: z.enum(["AES256", "aws:kms", "aws:kms:dsse"]).optional().describe(
    "The encryption that uploads ask for. Default: that of the bucket.",
  ),
  kmsKeyId: z.string().regex(/^[!-~]{1,2048}$/, "must be the id, alias or ARN of a key").optional()
    .describe("The KMS key for that encryption."),
}).refine(
  (it) => it.kmsKeyId === undefined || it.serverSideEncryption?.startsWith("aws:kms"),
  { path: ["serverSideEncryption"], message: 'must be "aws:kms" or "aws:kms:dsse" with kmsKeyId' },
).refine(
  (it) => it.accessKeyIdPath !== undefined || keyPaths(it).length === 0,
  { path: ["accessKeyIdPath"], message: "is required with the other key files" },
).refine(
  (it) => it.secretAccessKeyPath !== undefined || keyPaths(it).length === 0,
  { path: ["secretAccessKeyPath"], message: "is required with the other key files" },
);

/** The parsed settings. */
export type S3Config = z.output<typeof s3Config>;

/** The settings that name files with keys. */
export interface KeyFiles {
  readonly accessKeyIdPath?: string | undefined;
  readonly secretAccessKeyPath?: string | undefined;
  readonly sessionTokenPath?: string | undefined;
}

/** Returns the configured files with keys. */
export function keyPaths(files: KeyFiles): string[] {
  return [files.accessKeyIdPath, files.secretAccessKeyPath, files.sessionTokenPath]
    .filter((it) => it !== undefined);
}

/** Returns what a node needs to reach the store. */
export function s3Permissions(config: S3Config): Permissions {
  // Otherwise the host depends on the environment, or on the bucket.
  const endpoint = config.pathStyle === false ? undefined : config.endpoint;
  return {
    net: endpoint === undefined ? true : [hostAndPort(new URL(endpoint))],
    read: keyPaths(config),
    env: Object.values(variables).flat(),
  };
}

function hostAndPort({ hostname, port, protocol }: URL): string {
  return `${hostname}:${port || (protocol === "https:" ? 443 : 80)}`;
}
