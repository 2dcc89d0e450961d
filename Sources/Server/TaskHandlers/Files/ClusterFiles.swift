import ApusPrimitives
import ApusTaskExecution

extension Fields {
    /// Returns the `file_id` field, which identifies a file stored in the cluster, or nil if the field is absent.
    func fileID() throws(HandlerError) -> TaskID? {
        guard let text = try string("file_id") else { return nil }
        guard let id = TaskID(text) else {
            throw fieldError("file_id", "is \"\(text.prefix(60))\", expected a file ID returned by POST /api/files")
        }
        return id
    }
}

extension TaskAttempt {
    func requireCluster() throws(HandlerError) -> any ClusterAccess {
        guard let cluster else {
            throw HandlerError(
                type: "cluster_unavailable",
                message:
                    "this attempt has no connection to the cluster, so it cannot access stored files or the results of its dependencies",
                isRetryable: true)
        }
        return cluster
    }
}
