// These are the parts of the HTTP API's answers that the page uses. docs/openapi.json has them all.

export type Role = "read" | "write" | "admin";
export type Tags = Record<string, string>;

export interface Overview {
  roles: Role[];
  free_bytes: Record<number, number>;
  s3: string | null;
}

export interface Attributes {
  modified?: string;
  mode?: string;
  content_type?: string;
  metadata?: Tags;
  s3_headers?: Tags;
}

export interface Stat extends Attributes {
  name: string;
  uuid: string;
  revision: number;
  size: number;
  hash?: string;
  ttl_ms?: number;
}

export interface Listing {
  files: Stat[];
  folders?: string[];
  next: string | null;
  index: number;
}

export interface FolderSize {
  files: number;
  bytes: number;
}

export interface Upload {
  name: string;
  id: string;
  bytes: number;
  attributes: Attributes;
}

export interface Part {
  number: number;
  size: number;
  hash: string;
}

export interface CorsRule {
  origins: string[];
  methods: string[];
  headers: string[];
  expose_headers: string[];
  max_age: number | null;
}

export interface ExpiryRule {
  prefix: string;
  disabled?: boolean;
  tags?: Tags;
  larger_than?: number | null;
  smaller_than?: number | null;
  days?: number | null;
  date?: number | null;
  upload_days?: number | null;
}

export interface Settings {
  public_read: string[];
  public_list: string[];
  public_acls: boolean;
  has_public_acl: boolean;
  cors: CorsRule[];
  expiry: ExpiryRule[];
  quota: number;
  tags: Tags;
}

export interface Verdict {
  is_public: boolean;
  is_listed: boolean;
  expiry: { date: number } | null;
}

export interface Bucket {
  name: string;
  files: number;
  bytes: number;
  settings: Settings;
}

export interface AccessKey extends Record<Role, string[]> {
  id: string;
  name: string;
  secret?: string;
  created?: number;
}

export interface Holder {
  name: string;
  value: string;
  token: string;
  ttl_ms: number;
}

export interface Member {
  id: number;
  membership: string;
  http: string | null;
  connected: boolean;
  refusal: string | null;
  progress: { match_index: number; alive: boolean; snapshot: boolean } | null;
}

export interface Status {
  id: number;
  role: string;
  term: number;
  leader: number | null;
  last_log_index: number;
  recovering: boolean;
  disk_full: boolean;
  members: Member[];
  version: string;
}
