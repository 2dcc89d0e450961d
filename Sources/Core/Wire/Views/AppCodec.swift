import ApusPrimitives
import ApusViews

// Encodes the task types, queues and schedules that apps declare.

extension ByteWriter {
    mutating func writeAppSettings(_ value: AppSettings) {
        writeString(value.name)
        writeDeclaredTypesAndQueues(value.types, value.queues)
        writeArray(value.schedules) { writer, schedule in
            writer.writeString(schedule.name)
            writer.writeUInt64(schedule.version)
        }
        writeEndOfFields()
    }

    mutating func writeAppDeclaration(_ value: AppDeclaration) {
        writeString(value.name)
        writeDeclaredTypesAndQueues(value.types, value.queues)
        writeArray(value.schedules) { $0.writeScheduleSettings($1) }
        writeEndOfFields()
    }

    private mutating func writeDeclaredTypesAndQueues(_ types: [AppSettings.TaskType], _ queues: [AppSettings.Queue]) {
        writeArray(types) { writer, type in
            writer.writeString(type.name)
            writer.writeByteString(type.defaults)
        }
        writeArray(queues) { writer, queue in
            writer.writeString(queue.name)
            writer.writeArray(queue.fields) { $0.writeQueueField($1) }
        }
    }
}

extension ByteReader {
    mutating func readAppSettings() throws(WireError) -> AppSettings {
        let app = AppSettings(
            name: try readSettingName("app"), types: try readDeclaredTypes(), queues: try readDeclaredQueues(),
            schedules: try readArray(upTo: Limits.declaredParts, "schedules") { (reader) throws(WireError) in
                AppSettings.Schedule(name: try reader.readSettingName("schedule"), version: try reader.readUInt64())
            })
        try skipFields()
        return app
    }

    mutating func readAppDeclaration() throws(WireError) -> AppDeclaration {
        let declaration = AppDeclaration(
            name: try readSettingName("app"), types: try readDeclaredTypes(), queues: try readDeclaredQueues(),
            schedules: try readArray(upTo: Limits.declaredParts, "schedules") { (reader) throws(WireError) in
                try reader.readScheduleSettings()
            })
        try skipFields()
        return declaration
    }

    private mutating func readDeclaredTypes() throws(WireError) -> [AppSettings.TaskType] {
        try readArray(upTo: Limits.declaredParts, "types") { (reader) throws(WireError) in
            AppSettings.TaskType(
                name: try reader.readTaskType(),
                defaults: try reader.readByteString(upTo: Limits.typeDefaultsBytes, "defaults of a type"))
        }
    }

    private mutating func readDeclaredQueues() throws(WireError) -> [AppSettings.Queue] {
        try readArray(upTo: Limits.declaredParts, "queues") { (reader) throws(WireError) in
            AppSettings.Queue(
                name: try reader.readSettingName("queue"),
                fields: try reader.readQueueFields(upTo: Limits.fieldsPerChange, "settings"))
        }
    }
}
