module record

go 1.27.0
