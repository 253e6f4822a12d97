/** The credentials of the TLS transport: its own files if it names any, otherwise the node's. */
import {
  type Credentials,
  type Host,
  type Identity,
  MycnetError,
  type Settings,
} from "../../../core/mod.ts";
import { credentialPaths } from "../../shared/certificates/credentials.ts";
import { credentialFields } from "../../shared/certificates/private_files.ts";
import { type CredentialWatcher, watchCredentials } from "../../shared/certificates/watcher.ts";

type FileConfig = Parameters<typeof credentialPaths>[0];

function namesFiles(config: FileConfig): boolean {
  return credentialFields.some((it) => config[it] !== undefined);
}

/** Follows the credentials that the transport's configuration names. */
export class CredentialSource implements AsyncDisposable {
  /** Called when the credentials may have been renewed. */
  onChange: () => void = () => {};
  readonly #host: Host;
  readonly #settings: Settings;
  readonly #owned = new AsyncDisposableStack();
  #watcher: CredentialWatcher | undefined;
  #ofNode: Credentials | undefined;
  #usesFiles = false;

  constructor(host: Host, settings: Settings, identity: Identity) {
    this.#host = host;
    this.#settings = settings;
    this.#ofNode = identity.credentials;
    if (this.#ofNode === undefined) return;
    this.#owned.use(identity.onCredentials((credentials) => {
      this.#ofNode = credentials;
      this.onChange();
    }));
  }

  get credentials(): Credentials {
    return this.#usesFiles ? this.#watcher!.current.credentials : this.#ofNode!;
  }

  /** Loads a configuration's credentials. @throws `identity_missing` or `identity_invalid`. */
  async prepare(config: FileConfig): Promise<void> {
    if (!namesFiles(config)) {
      if (this.#ofNode !== undefined) return;
      throw new MycnetError(
        "identity_missing",
        "tls requires a certificate, but identity.insecure is set: remove that option and " +
          "run `mycnet init`, or disable tls and configure tcp with insecure: true",
      );
    }
    const paths = credentialPaths(config, this.#settings);
    if (this.#watcher !== undefined) return await this.#watcher.prepare(paths);
    await using opened = new AsyncDisposableStack();
    this.#watcher = opened.use(await watchCredentials({ paths, host: this.#host }));
    this.#watcher.onChange(() => this.onChange());
    if (!this.#owned.disposed) this.#owned.use(opened.move());
  }

  /** Uses a configuration's credentials. Returns false if they have not been prepared. */
  switchTo(config: FileConfig): boolean {
    const isReady = namesFiles(config)
      ? this.#watcher?.switchTo(credentialPaths(config, this.#settings)) === true
      : this.#ofNode !== undefined;
    if (isReady) this.#usesFiles = namesFiles(config);
    return isReady;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#owned.disposeAsync();
  }
}
