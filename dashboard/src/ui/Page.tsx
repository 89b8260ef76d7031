import { type ReactNode, useEffect, useId, useRef } from "react";

import { Spinner } from "./Button";
import logo from "./logo.svg";

interface HeadingProps {
  title: string;
  description?: ReactNode;
  badge?: ReactNode;
  actions?: ReactNode;
}

export function Brand() {
  return (
    <span className="brand">
      <img src={logo} alt="" />
      Flynn
    </span>
  );
}

export function PageHeading({ title, windowTitle = title, ...parts }: HeadingProps & { windowTitle?: string }) {
  const heading = useRef<HTMLHeadingElement>(null);

  // Screen readers notice a new page only if the focus moves. A field with autoFocus keeps the focus.
  useEffect(() => {
    if (!(document.activeElement instanceof HTMLInputElement)) heading.current?.focus({ preventScroll: true });
  }, [title]);

  return (
    <Heading {...parts}>
      <title>{`${windowTitle} · Flynn`}</title>
      <h1 ref={heading} tabIndex={-1}>
        {title}
      </h1>
    </Heading>
  );
}

/** A page without navigation, for a single task. */
export function TaskPage({
  children,
  footer,
  ...heading
}: HeadingProps & { children?: ReactNode; footer?: ReactNode }) {
  return (
    <main className="task-page">
      <Brand />
      <div className="card stack">
        <PageHeading {...heading} />
        {children}
      </div>
      {footer}
    </main>
  );
}

export function LoadingPage() {
  return (
    <main className="loading-page">
      <title>Flynn</title>
      <Spinner />
    </main>
  );
}

export function Section({ title, description, badge, actions, children }: HeadingProps & { children?: ReactNode }) {
  const id = useId();
  return (
    <section className="card stack" aria-labelledby={id}>
      <Heading {...{ description, badge, actions }}>
        <h2 id={id}>{title}</h2>
      </Heading>
      {children}
    </section>
  );
}

function Heading({ description, badge, actions, children }: Omit<HeadingProps, "title"> & { children: ReactNode }) {
  return (
    <div className="heading-row">
      <div className="heading">
        <div className="inline wrap">
          {children}
          {badge}
        </div>
        {description && <p>{description}</p>}
      </div>
      {actions && <div className="actions">{actions}</div>}
    </div>
  );
}
