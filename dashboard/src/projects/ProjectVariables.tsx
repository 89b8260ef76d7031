import { useMutation } from "@tanstack/react-query";
import { Eye, EyeOff } from "lucide-react";

import { api, bodyOf, REVEALING_ALL } from "../api/client";
import type { Project } from "../api/types";
import { Button } from "../ui/Button";
import { ErrorNotice } from "../ui/Notice";
import { Section } from "../ui/Page";
import { Table } from "../ui/Table";
import { whyNotInProject } from "./permissions";
import { ofProject } from "./useProject";

export function ProjectVariables({ project }: { project: Project }) {
  // A query would be repeated, and each repetition would be an entry of the audit log.
  const reveal = useMutation({
    mutationFn: () =>
      bodyOf(api.GET("/projects/{project}/variables", { ...ofProject(project), headers: REVEALING_ALL })),
  });

  return (
    <Section
      title="Variables"
      description="These include the passwords that Flynn has generated. The audit log records who reveals them."
      actions={
        <Button
          icon={reveal.data ? EyeOff : Eye}
          disabledReason={whyNotInProject(project, "reveal")}
          isPending={reveal.isPending}
          onPress={() => (reveal.data ? reveal.reset() : reveal.mutate())}
        >
          {reveal.data ? "Hide variables" : "Reveal variables"}
        </Button>
      }
    >
      <ErrorNotice error={reveal.error} />
      {reveal.data && (
        <Table
          label="Variables"
          rows={Object.entries(reveal.data.env)}
          rowKey={([name]) => name}
          empty={<p className="muted">The project has no variables.</p>}
          columns={{
            Name: ([name]) => <code>{name}</code>,
            Value: ([, value]) => (value ? <code translate="no">{value}</code> : <span className="muted">Empty</span>),
          }}
        />
      )}
    </Section>
  );
}
