import { ArrowUpRight } from "lucide-react";

export function AppAddress({ url }: { url: string }) {
  if (!/^https?:\/\//.test(url)) return <span className="muted">No address</span>;

  return (
    <a className="address" href={url} target="_blank" rel="noreferrer">
      <span className="truncate">{url.replace(/^https?:\/\/|\/$/g, "")}</span>
      <ArrowUpRight />
    </a>
  );
}
