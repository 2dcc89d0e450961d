import ApusWebServer

/// Runs `operation`, and cancels it when the client disconnects or the server shuts down. After cancellation, the
/// operation should promptly return its current result.
func runUntilClientDisconnects<Value: Sendable>(
    _ client: ClientPresence, _ operation: @escaping @Sendable () async -> Value
) async -> Value {
    let task = Task { await operation() }
    client.onDisconnect { task.cancel() }
    defer { client.onDisconnect(nil) }
    return await withTaskCancellationHandler {
        await task.value
    } onCancel: {
        task.cancel()
    }
}
