import { Link } from "react-router";

import type { Preview, PreviewState } from "../api/types";
import { AppAddress } from "../apps/AppAddress";
import { appPath } from "../shell/places";
import { Badge, Status, type Tone } from "../ui/Badge";
import { Advice } from "../ui/Banner";
import { Detailed, Table } from "../ui/Table";
import { Time } from "../ui/Time";
import { PreviewActions } from "./actions";

export const STATES: Record<PreviewState, { label: string; tone: Tone }> = {
  waiting: { label: "Waiting", tone: "busy" },
  "needs-approval": { label: "Needs approval", tone: "warning" },
  preparing: { label: "Preparing", tone: "busy" },
  building: { label: "Building", tone: "busy" },
  ready: { label: "Ready", tone: "success" },
  failed: { label: "Failed", tone: "error" },
  deleting: { label: "Deleting", tone: "busy" },
};

export function PreviewTable({ previews }: { previews: Preview[] }) {
  return (
    <Table
      label="Previews"
      rows={previews.toReversed()}
      rowKey={(preview) => preview.name}
      columns={{
        Preview: (preview) => <Origin preview={preview} />,
        State: ({ state, detail, status_error }) => (
          <>
            <Detailed detail={detail && <Advice text={detail} keepsCase />}>
              <Status tone={STATES[state].tone}>{STATES[state].label}</Status>
            </Detailed>
            {status_error && (
              <span className="hint block text-warning">The commit status was not sent: {status_error}</span>
            )}
          </>
        ),
        Address: ({ url }) => <AppAddress url={url} />,
        Expires: ({ expires_at }) => <Time value={expires_at} />,
      }}
      actions={(preview) => preview.state !== "deleting" && <PreviewActions preview={preview} />}
    />
  );
}

/** Strangers choose the title and the branch. `bdi` keeps their direction marks from reordering the text around them. */
function Origin({ preview: { name, app, title, branch, commit, is_fork } }: { preview: Preview }) {
  return (
    <>
      <span className="inline wrap">
        <strong>{app ? <Link to={appPath({ name: app })}>{name}</Link> : name}</strong>
        {is_fork && <Badge>Fork</Badge>}
      </span>
      <bdi>{title}</bdi>
      <span className="hint block">
        {commit && `${commit.slice(0, 7)} · `}
        <bdi>{branch}</bdi>
      </span>
    </>
  );
}
