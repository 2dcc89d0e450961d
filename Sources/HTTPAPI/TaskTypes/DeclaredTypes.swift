import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes

extension HTTPField.Name {
    static let apusDeclared = constant("Apus-Declared")
}

extension API {
    /// Has the cluster take tasks of the types that `Apus-Declared: resize, "3d view"` names, though no worker has served them yet.
    ///
    /// To be called when all else of the request is right: what is refused leaves no types behind.
    func declareTypes(of request: APIRequest) async throws {
        let types = try Self.declaredTypes(request.headers)
        try requireWithinPatterns(types: types)
        guard !types.isEmpty, await !service.declare(types) else { return }
        throw Problem.tooManyTypes
    }

    private static func declaredTypes(_ headers: HTTPFields) throws(Problem) -> [String] {
        var types: [String] = []
        for value in try StructuredField.list(.apusDeclared, of: headers) ?? [] {
            guard case .text(let type) = value, (1...Limits.nameBytes).contains(type.utf8.count),
                !type.hasPrefix(TaskSpec.reservedTypes)
            else {
                throw .malformedHeader(
                    .apusDeclared,
                    "must list types of tasks of 1...\(Limits.nameBytes) bytes, none of the cluster's own, as in resize, \"3d view\""
                )
            }
            types.append(type)
        }
        guard types.count <= Limits.workerTypes else {
            throw .malformedHeader(.apusDeclared, "may list \(Limits.workerTypes) types, got \(types.count)")
        }
        return types
    }
}

extension Problem {
    static let tooManyTypes = Problem(
        .tooManyTaskTypes,
        "workers serve \(Limits.workerTypes) types of tasks in this cluster, and no others are taken: "
            + "DELETE /api/task-types/NAME forgets one, and one that no worker has served for 30 days goes by itself")

    /// With the cure for those whose first worker is still to come.
    static func unknownTypes(_ types: [String], nearest: String?) -> String {
        guard !types.contains(TaskSpec.backupType) else {
            return "only a schedule can have the type \(TaskSpec.backupType); GET /api/export makes a backup now"
        }
        return "no node has a handler for \(types.map { quoted($0) }.joined(separator: ", "))"
            + (nearest.map { ", did you mean \"\($0)\"? " } ?? ". ")
            + "A type that is declared in code is taken before its first worker: name it in the header Apus-Declared, as "
            + "typed calls of the libraries do"
    }
}
