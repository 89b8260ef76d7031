-- phpMyAdmin SQL Dump
-- version 5.2.1

SET SQL_MODE = "NO_AUTO_VALUE_ON_ZERO";
START TRANSACTION;
SET time_zone = "+00:00";
/*!40101 SET @OLD_CHARACTER_SET_CLIENT=@@CHARACTER_SET_CLIENT */;
/*!40101 SET NAMES utf8mb4 */;

CREATE DATABASE IF NOT EXISTS `shop` DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci;
USE `shop`;

DELIMITER $$
CREATE DEFINER=`root`@`localhost` PROCEDURE `count_fish` ()   BEGIN SELECT COUNT(*) FROM fish; END$$

DELIMITER ;

CREATE TABLE `fish` (
  `id` int(11) NOT NULL,
  `name` varchar(99) DEFAULT NULL
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;

INSERT INTO `fish` (`id`, `name`) VALUES
(1, 'Dorsch; ''ö'''),
(2, 'USE `other`;');

CREATE TABLE `names` (
`name` varchar(99)
);
DROP TABLE IF EXISTS `names`;

CREATE ALGORITHM=UNDEFINED DEFINER=`root`@`localhost` SQL SECURITY DEFINER VIEW `names`  AS SELECT `fish`.`name` AS `name` FROM `fish` ;

ALTER TABLE `fish`
  ADD PRIMARY KEY (`id`);
COMMIT;

/*!40101 SET CHARACTER_SET_CLIENT=@OLD_CHARACTER_SET_CLIENT */;
