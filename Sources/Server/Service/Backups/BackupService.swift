/// Exports and restores backups of the whole cluster.
public protocol BackupService: Sendable {
    /// Returns one page of a backup.
    ///
    /// - Parameter cursor: the `next` value of the previous page, which any node may have served. Nil for the first
    ///   page.
    func exportBackup(after cursor: String?, onlySettings: Bool) async throws(BackupFailure) -> BackupPage

    /// Restores complete lines of a backup. Returns once the restored data is committed.
    func restoreBackup(_ lines: [UInt8], _ options: RestoreOptions) async throws(BackupFailure) -> ImportSummaryDocument
}
