import ApusWebServer

/// Runs `operation` and cancels it when nobody waits for it any more: the client has gone, or the server is about to end.
/// The operation is expected to return soon after that, with what it has.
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
