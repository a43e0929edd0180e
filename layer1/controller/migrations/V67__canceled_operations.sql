-- Who has asked to cancel the task's operation. `compose_operations.canceled_by` stays for the workers of 0.5.0.
ALTER TABLE worker_jobs ADD COLUMN canceled_by text;
