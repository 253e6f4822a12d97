/** Finds the store's address, and builds the URL of a request. */
import { isLoopback, MycnetError, unquote } from "../../../../core/mod.ts";
import {
  endpointRule,
  isEndpoint,
  type ReadEnv,
  regionPattern,
  regionRule,
  type S3Config,
  variables,
} from "./config.ts";
import type { S3Location } from "./location.ts";

/** Where requests go. */
export interface Endpoint {
  readonly url: URL;
  readonly region: string;
  readonly pathStyle: boolean;
  /** Names the store in errors, by the setting that has chosen it. */
  readonly name: string;
}

interface Setting {
  readonly field: string;
  readonly value: string;
}

/** @throws `config_invalid`, naming the setting or variable. */
export function resolveEndpoint(config: S3Config, env: ReadEnv): Endpoint {
  const find = (key: "endpoint" | "region" | "insecure"): Setting | undefined => {
    if (config[key] !== undefined) return { field: `s3.${key}`, value: `${config[key]}` };
    return variables[key].map((field) => ({ field, value: unquote(env(field) ?? "") }))
      .find((it) => it.value !== "");
  };
  const { field: regionField, value: region } = find("region") ?? { value: "us-east-1" };
  if (!regionPattern.test(region)) throw invalid(`${regionField}: ${regionRule}`);
  const endpoint = find("endpoint");
  if (endpoint === undefined) {
    const domain = region.startsWith("cn-") ? "amazonaws.com.cn" : "amazonaws.com";
    const url = new URL(`https://s3.${region}.${domain}`);
    return { url, region, pathStyle: config.pathStyle ?? false, name: "Amazon S3" };
  }
  if (!isEndpoint(endpoint.value)) throw invalid(`${endpoint.field}: ${endpointRule}`);
  const url = new URL(endpoint.value);
  const isLocal = isLoopback(url.hostname.replace(/^\[|\]$/g, ""));
  if (url.protocol === "http:" && !isLocal && find("insecure")?.value !== "true") {
    throw invalid(
      `${endpoint.field}: http:// would send data to another machine unencrypted: use ` +
        "https://, or set s3.insecure or MYCNET_S3_INSECURE to true on a trusted network",
    );
  }
  const name = `the store at ${endpoint.field}`;
  return { url, region, pathStyle: config.pathStyle ?? true, name };
}

/** Returns the URL of an object, or of the bucket if the key is empty. */
export function requestUrl(
  { url, pathStyle }: Endpoint,
  { bucket, key }: S3Location,
  query: Readonly<Record<string, string>> = {},
): string {
  // A wildcard certificate does not cover a bucket with dots.
  const isInHost = !pathStyle && /^[a-z0-9-]{3,63}$/.test(bucket);
  const host = isInHost ? `${bucket}.${url.host}` : url.host;
  const segments = isInHost ? [] : [bucket];
  if (key !== "") segments.push(...key.split("/"));
  const path = `${url.pathname.replace(/\/+$/, "")}/${segments.map(uriEncode).join("/")}`;
  const search = Object.entries(query).map(([name, value]) => `${name}=${uriEncode(value)}`);
  return `${url.protocol}//${host}${path}${search.length > 0 ? "?" : ""}${search.join("&")}`;
}

/** Signature Version 4 encodes all but the unreserved characters of RFC 3986. */
function uriEncode(text: string): string {
  return encodeURIComponent(text)
    .replace(/[!'()*]/g, (it) => `%${it.charCodeAt(0).toString(16).toUpperCase()}`);
}

function invalid(message: string): MycnetError {
  return new MycnetError("config_invalid", message);
}
