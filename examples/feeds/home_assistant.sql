-- Hourly values of two sensors from Home Assistant's recorder, on SQLite, MariaDB or PostgreSQL. Replace the ids with those of your sensors.
-- Unlike the table "states", the long-term statistics are never purged. They cover the sensors that have a state class.
-- A measurement has a mean. A meter, such as an energy sensor, has a running sum instead.
SELECT
    hours.start_ts AS time,
    MAX(CASE WHEN sensors.statistic_id = 'sensor.house_power' THEN COALESCE(hours.mean, hours.sum) END) AS power,
    MAX(CASE WHEN sensors.statistic_id = 'sensor.outdoor_temperature' THEN COALESCE(hours.mean, hours.sum) END) AS temperature
FROM statistics AS hours
JOIN statistics_meta AS sensors ON sensors.id = hours.metadata_id
WHERE sensors.statistic_id IN ('sensor.house_power', 'sensor.outdoor_temperature')
GROUP BY hours.start_ts
ORDER BY hours.start_ts;
