// The pages that the first one does not wait for. They are built into a file of their own, which `later.tsx` loads.

export { BackupsPage } from "./backups";
export { JlbPage } from "./jlb";
export { KeyFiles } from "./keys/files";
export { ServicesPage } from "./services";
export { TourPage } from "./tour";
export { TracesPage } from "./traces";
export { UsersPage } from "./users";
export { VersionsPage } from "./versions";
export { WorkflowsPage } from "./workflows";
